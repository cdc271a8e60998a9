"""The sessions and timers of group members, which are kept only in memory.

When a shard gets a new owner, every member gets a full session timeout (invariant 25, one owner per
partition), and reports the rest of its state again.
"""

from collections.abc import Callable, Iterator

from msgspec import Struct

from millstream_server.coordinator.groups.state.records import (
    NO_PARTITIONS,
    CurrentAssignment,
    MemberMetadata,
    Partitions,
)
from millstream_server.coordinator.shards.timers import Timers

# (kind, group id, member id).
TimerKey = tuple[str, str, str]
SESSION, RELEASE, REBALANCE = "session", "release", "rebalance"
CLASSIC_SESSION, CLASSIC_PHASE = "classic session", "classic phase"
# The grace period of provisional offsets, see ``added_partitions``.
GRACE = "grace"

#: Takes a topic id, and returns False for a topic that is hidden from the member. Its pattern may
#: match such a topic, whose partitions are then withheld from it.
MaySee = Callable[[bytes], bool]


def sees_all(topic_id: bytes) -> bool:
    """The ``MaySee`` of a member to which no ACLs apply."""
    return True


class MemberSession(Struct):
    """The session of one member."""

    # Number of the member's stream; None if it is broken.
    stream: int | None
    # Partitions that the member last reported.
    owned: Partitions
    # Newest epoch that the member is known to have received on this stream.
    confirmed_epoch: int
    # Newest epoch sent on this stream; the member may not have received it yet.
    sent_epoch: int
    # The monotonic time in milliseconds at which the session expires without a heartbeat.
    expires_ms: int
    # Partitions of the last push, while it is not known whether the member received it. Until then
    # a report without these partitions proves nothing, so the member's assignment is not changed.
    unconfirmed: Partitions = NO_PARTITIONS
    # A report with this epoch confirms the push. If it is None, only a report that contains one of
    # the unconfirmed partitions confirms the push.
    confirming_epoch: int | None = None
    # True if the member took too long to release partitions. Its session can no longer be renewed.
    rebalance_timed_out: bool = False
    # For a polling member: all partitions that were sent to it since it last reported its
    # partitions.
    offered: Partitions = NO_PARTITIONS
    may_see: MaySee = sees_all

    @property
    def may_advance(self) -> bool:
        """True if the member is connected and has received its assignment."""
        return self.stream is not None and not self.unconfirmed

    def report(self, epoch: int, owned: Partitions) -> None:
        """Store the epoch and partitions that a member reported."""
        if self.unconfirmed:
            received = not self.unconfirmed.isdisjoint(owned)
            if received or (self.confirming_epoch is not None and epoch >= self.confirming_epoch):
                self.unconfirmed = NO_PARTITIONS
                self.confirming_epoch = None
        self.owned = owned
        self.confirmed_epoch = max(self.confirmed_epoch, epoch)

    def lacking(self, current: CurrentAssignment) -> Partitions:
        """Return the assigned partitions that the member can take, but has not reported."""
        return frozenset(
            partition for partition in current.assigned - self.owned if self.may_see(partition[0])
        )

    def sent(self, current: CurrentAssignment) -> None:
        """Record that ``current`` was sent to the member."""
        self.unconfirmed = self.lacking(current)
        newer = current.member_epoch > self.sent_epoch
        self.sent_epoch = current.member_epoch
        self.confirming_epoch = current.member_epoch if newer and self.unconfirmed else None


class Sessions:
    """The sessions and timers of one shard."""

    def __init__(self) -> None:
        self.timers: Timers[TimerKey] = Timers()
        self._sessions: dict[tuple[str, str], MemberSession] = {}

    def __iter__(self) -> Iterator[MemberSession]:
        return iter(self._sessions.values())

    def get(self, group_id: str, member_id: str) -> MemberSession | None:
        """The session of a member, or None."""
        return self._sessions.get((group_id, member_id))

    def open(self, group_id: str, member_id: str, session: MemberSession) -> None:
        """Start a session, replacing the session of an earlier stream."""
        self._sessions[group_id, member_id] = session
        self.timers.set((SESSION, group_id, member_id), session.expires_ms)
        self.timers.cancel((RELEASE, group_id, member_id))

    def renew(self, group_id: str, member_id: str, expires_ms: int) -> None:
        """Extend a session. Its timer is only moved when it fires, because there are many
        heartbeats but few timeouts."""
        self._sessions[group_id, member_id].expires_ms = expires_ms

    def rearm(self, group_id: str, member_id: str) -> None:
        """Set the timer again after it fired for a session that was renewed."""
        expires_ms = self._sessions[group_id, member_id].expires_ms
        self.timers.set((SESSION, group_id, member_id), expires_ms)

    def close(self, group_id: str, member_id: str) -> MemberSession | None:
        """Remove a member's session and timers; returns the session."""
        self.timers.cancel((SESSION, group_id, member_id))
        self.timers.cancel((RELEASE, group_id, member_id))
        return self._sessions.pop((group_id, member_id), None)

    def watch_release(
        self,
        group_id: str,
        member_id: str,
        member: MemberMetadata,
        current: CurrentAssignment,
        now_ms: int,
    ) -> None:
        """Limit how long a member may take to release partitions and to confirm new partitions. The
        timer starts when the first partition becomes outstanding."""
        key = (RELEASE, group_id, member_id)
        session = self._sessions.get((group_id, member_id))
        owes = bool(current.revoking) or (session is not None and bool(session.unconfirmed))
        if not owes:
            self.timers.cancel(key)
        elif self.timers.due_ms(key) is None:
            self.timers.set(key, now_ms + member.rebalance_timeout_ms)
