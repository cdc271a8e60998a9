"""A transfer is the leader's state for pushing one partition to one follower.

This module does no I/O. A transfer starts at the follower's log end offset, if both logs match up
to that offset. It ends with the leader epoch, with the session, or with an error. Within a
transfer, offsets only increase::

    reported_end ≤ next_offset ≤ the leader's written end offset
"""

import enum
from typing import NamedTuple

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.storage.model.epochs import EpochEnd, EpochHistory


class Lane(enum.IntEnum):
    """One of the two streams of a session. The values match ``ReplicationLane`` in the proto."""

    TAIL = 1
    CATCH_UP = 2


class LaneBounds(NamedTuple):
    """A transfer moves to the catch-up lane when it is more than ``enter`` bytes behind, and
    returns to the tail lane when it is at most ``leave`` bytes behind."""

    enter: int
    leave: int


class LeaderLog(NamedTuple):
    """The state of the leader's log that is needed to start a transfer."""

    epochs: EpochHistory
    start_offset: int
    # Records below this offset may be pushed.
    end_offset: int


def divergence_of(
    last_epoch: int | None, end_offset: int, log: LeaderLog, *, complete: bool = False
) -> EpochEnd | None:
    """Return where a follower's log diverges from the leader's, or None if it does not.

    The follower's log ends at ``end_offset``, and its latest leader epoch is ``last_epoch``
    (invariant 14, divergence). ``complete`` means that the follower is known to have all committed
    records, so its log matches the records that the leader has deleted. Raises BeginElsewhere if
    the logs cannot be compared, because the leader has deleted all records that the follower has.
    """
    if last_epoch is None:
        # The follower's log is empty. It diverges only if it starts after the leader's log end.
        return EpochEnd(0, log.end_offset) if end_offset > log.end_offset else None
    found = log.epochs.end_of(last_epoch, log.end_offset)
    if found is None:
        # All of the leader's epochs are newer, so the logs can meet only at the leader's log start
        # offset. Below that offset, the follower's records and even its batch boundaries may differ
        # from those that the leader deleted.
        if end_offset > log.start_offset:
            return EpochEnd(last_epoch, log.start_offset)
        if end_offset and not (complete and end_offset == log.start_offset):
            raise BeginElsewhere(end_offset, log.start_offset)
        return None
    if found.epoch < last_epoch or found.end_offset < end_offset:
        return found
    return None


class BeginElsewhere(ServiceError):
    """The leader cannot push from the follower's log end offset.

    Either the leader has no records at that offset, or the offset is inside a batch, or the logs
    cannot be compared up to it. ``offset`` is where the follower can restart with an empty log. It
    is the start of a batch, whose first records may already have been deleted.
    """

    def __init__(self, end_offset: int, offset: int) -> None:
        super().__init__(
            Reason.OFFSET_OUT_OF_RANGE,
            f"a replica with log end offset {end_offset} must discard its log and replicate from "
            f"offset {offset}",
        )
        self.offset = offset


class Transfer:
    """Tracks how far one partition has been pushed to one follower, and on which lane."""

    __slots__ = (
        "lane",
        "leader_epoch",
        "next_offset",
        "reported_end",
        "reported_synced_end",
        "round",
    )

    def __init__(
        self, round_number: int, leader_epoch: int, end_offset: int, synced_end_offset: int
    ) -> None:
        self.round = round_number
        self.leader_epoch = leader_epoch
        self.lane = Lane.TAIL
        # The offset of the next record to push.
        self.next_offset = end_offset
        self.reported_end = end_offset
        self.reported_synced_end = synced_end_offset

    def choose_lane(self, behind_bytes: int, bounds: LaneBounds) -> Lane | None:
        """Return the lane for the next push. Return None if the transfer must change lanes while
        earlier pushes are still in flight, because the next push could overtake them."""
        on_tail = self.lane is Lane.TAIL
        wanted = (
            Lane.CATCH_UP
            if behind_bytes > (bounds.enter if on_tail else bounds.leave)
            else Lane.TAIL
        )
        if wanted is not self.lane:
            if self.reported_end < self.next_offset:
                return None
            self.lane = wanted
        return wanted

    def pushed(self, next_offset: int) -> None:
        """Record that all records below ``next_offset`` have been sent."""
        if next_offset <= self.next_offset:
            raise ValueError(
                f"a push must end after offset {self.next_offset}, not at {next_offset}"
            )
        self.next_offset = next_offset

    def reported(self, end_offset: int, synced_end_offset: int) -> None:
        """Record the follower's written and synced end offsets. Raises ServiceError INVALID_REQUEST
        if they are impossible."""
        if not self.reported_end <= end_offset <= self.next_offset:
            raise ServiceError(
                Reason.INVALID_REQUEST,
                f"end_offset: {end_offset} is not between the previously reported offset "
                f"{self.reported_end} and the end of the pushed records, {self.next_offset}",
            )
        if not self.reported_synced_end <= synced_end_offset <= end_offset:
            raise ServiceError(
                Reason.INVALID_REQUEST,
                f"synced_end_offset: {synced_end_offset} is not between the previously reported "
                f"offset {self.reported_synced_end} and end_offset {end_offset}",
            )
        self.reported_end = end_offset
        self.reported_synced_end = synced_end_offset
