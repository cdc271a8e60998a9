"""Determines where to start reading: at the committed offset, or according to auto.offset.reset.

In a group, ``latest`` chooses only the first start. Its position is committed before any record is
delivered, because a successor would otherwise choose a later one, and skip the records between.

This module does no I/O, and receives the monotonic time as ``now_ms``.
"""

import math
import shlex
from collections.abc import Callable, Iterable, Mapping
from functools import partial

from millstream._client import methods
from millstream._client.commit_basis import CommitBasis
from millstream._client.offsets import OffsetAndMetadata, TopicPartition
from millstream._client.retry import DENIAL_PAUSE_MS, is_denial
from millstream._consumer.effects import UnaryCall
from millstream._consumer.offset_lookups import EARLIEST, LATEST, OffsetLookups
from millstream._errors import (
    InvalidCommitOffsetError,
    MillstreamError,
    NoCommittedOffsetError,
    OffsetOutOfRangeError,
    UnstableOffsetCommitError,
)
from millstream._fetch.fetcher import Fetcher
from millstream._fetch.partition import FetchedPartition, FetchPhase, OffsetAndEpoch
from millstream._group.commits import CommitTicket, OffsetsToCommit
from millstream._group.ownership import by_topic
from millstream._loggers import get_logger
from millstream.v1 import broker_service_pb2, group_coordinator_service_pb2

_log = get_logger("millstream.offsets")
_POLICIES = {"earliest": EARLIEST, "latest": LATEST}
# A running producer ends its transaction much sooner after it has sent the offsets.
_PENDING_WARNING_MS = 5_000


class StartingOffsets:
    """The partitions whose position is being looked up."""

    def __init__(
        self,
        fetcher: Fetcher,
        lookups: OffsetLookups,
        *,
        group_id: str,
        reset_policy: str,
        backoff_ms: int,
        call_timeout_ms: int,
        commit: Callable[[OffsetsToCommit, int], CommitTicket],
        pending_commits: Callable[[], Iterable[CommitTicket]],
    ) -> None:
        """``commit`` receives offsets and the time. ``pending_commits`` returns the consumer's
        commits that are not done."""
        self._fetcher = fetcher
        self._lookups = lookups
        self._group_id = group_id
        self._reset_policy = reset_policy
        self._backoff_ms = backoff_ms
        self._call_timeout_ms = call_timeout_ms
        # Receives the error of a denied request, and the time.
        self.on_denied: Callable[[MillstreamError, int], None] = lambda error, now_ms: None
        self._commit = commit
        self._pending_commits = pending_commits
        #: False if the position that ``latest`` chooses is not committed.
        self.commits_latest = bool(group_id)
        # Partitions that wait for their committed offset.
        self._wanted: dict[TopicPartition, FetchedPartition] = {}
        # The offsets that ``latest`` has chosen, until they are committed.
        self._chosen: dict[FetchedPartition, int] = {}
        # Those whose commit is due.
        self._due: list[FetchedPartition] = []
        self._under_way = False
        self._retry_at_ms = 0
        # When to warn about the pending offsets that delay the start, or None if there are none.
        self._warn_at_ms: float | None = None
        # The id under which each topic was last started.
        self._topic_ids: dict[str, bytes] = {}
        # The topic ids from before the last restore, and the partitions whose position it
        # invalidated.
        self._ids_before_restore: dict[str, bytes] = {}
        self._invalidated: set[TopicPartition] = set()

    def cluster_restored(self, topic_ids: Mapping[TopicPartition, bytes]) -> None:
        """Record the partitions that were being read when the cluster was restored or emptied."""
        self._invalidated.update(topic_ids)
        self._ids_before_restore = dict(self._topic_ids)
        self._ids_before_restore.update((name.topic, id_) for name, id_ in topic_ids.items())

    def begin(self, partition: FetchedPartition, now_ms: int) -> None:
        """Start a partition at its committed offset, or according to the reset policy."""
        self._topic_ids[partition.name.topic] = partition.topic_id
        if self._group_id:
            self._wanted[partition.name] = partition
        else:
            self._begin_uncommitted(partition, now_ms)

    def _begin_uncommitted(self, partition: FetchedPartition, now_ms: int) -> None:
        """Start a partition that has no committed offset.

        After a restore, ``latest`` would skip the records that were written before the consumer
        noticed the restore.
        """
        name = partition.name
        is_new = self._ids_before_restore.get(name.topic, partition.topic_id) != partition.topic_id
        if is_new and self._reset_policy in _POLICIES:
            self.look_up(partition, EARLIEST, now_ms)
        elif name in self._invalidated and self._reset_policy != "earliest":
            place = f"{name.topic}-{name.partition}"
            partition.fail(
                OffsetOutOfRangeError(
                    f"the position in {place} is lost because the cluster was restored from a"
                    " backup or emptied; seek to continue",
                    details={"partition": place},
                )
            )
        elif self._reset_policy == "none":
            place = f"{name.topic}-{name.partition}"
            text = f"{place} has no committed offset, and auto.offset.reset is none"
            partition.fail(NoCommittedOffsetError(text))
        elif self._reset_policy == "latest" and self.commits_latest:
            self.look_up(partition, LATEST, now_ms, partial(self._choose, partition))
        else:
            self.look_up(partition, _POLICIES[self._reset_policy], now_ms)

    def _choose(self, partition: FetchedPartition, offset: int) -> None:
        if not partition.revoked:
            self._chosen[partition] = offset
            self._due.append(partition)

    def commit_chosen(self, now_ms: int) -> None:
        """Commit the offsets that ``latest`` has chosen, and start their partitions afterwards."""
        if not self._due:
            return
        due, self._due = self._due, []
        chosen = {each: self._chosen[each] for each in due if each in self._chosen}
        offsets = {each.name: (each.topic_id, OffsetAndMetadata(chosen[each])) for each in chosen}

        def done(ticket: CommitTicket) -> None:
            for partition in filter(self._chosen.__contains__, chosen):
                error = ticket.errors.get(partition.name)
                if error is None:
                    self._fetcher.seek(partition, OffsetAndEpoch(self._chosen.pop(partition)))
                elif isinstance(error, InvalidCommitOffsetError):  # There is an offset by now.
                    self._wanted[partition.name] = partition
                else:
                    self._wanted[partition.name] = partition
                    self._failed([partition], error, now_ms)

        ticket = self._commit(offsets, now_ms)
        if ticket.done:
            done(ticket)
        else:
            ticket.listeners.append(done)

    def recreated(self, partition: FetchedPartition, now_ms: int) -> None:
        """Read the new topic of an assigned partition from its beginning."""
        text = f"topic {partition.name.topic} was deleted and recreated"
        if self._reset_policy == "none":
            partition.fail(OffsetOutOfRangeError(text))
        else:
            _log.warning("%s; reading partition %d from its start", text, partition.name.partition)
            self.look_up(partition, EARLIEST, now_ms)

    def out_of_range(
        self, partition: FetchedPartition, cause: OffsetOutOfRangeError, now_ms: int
    ) -> None:
        """Continue at the log start if the position was deleted, and apply auto.offset.reset if it
        is beyond the log end. With ``none``, the partition fails."""
        if self._reset_policy == "none":
            partition.fail(cause)
            return
        if partition.position is None or partition.phase is not FetchPhase.AWAITING:
            return  # The application has done a seek since.
        place, offset = f"{partition.name.topic}-{partition.name.partition}", partition.position[0]

        def found(start: int) -> None:
            if offset < start:
                _log.warning(
                    "%s: the records at the offsets %d to %d were deleted before they were read; "
                    "continuing at the log start",
                    *(place, offset, start - 1),
                )
                self._fetcher.seek(partition, OffsetAndEpoch(start))
            else:
                _log.warning(
                    "%s: %s; continuing at the %s offset (auto.offset.reset)",
                    *(place, cause.message, self._reset_policy),
                )
                self.look_up(partition, _POLICIES[self._reset_policy], now_ms)

        self.look_up(partition, EARLIEST, now_ms, found)

    def look_up(
        self,
        partition: FetchedPartition,
        position: broker_service_pb2.Position,
        now_ms: int,
        use: Callable[[int], None] | None = None,
    ) -> None:
        """Seek to the earliest offset, the latest offset, or a timestamp. With ``use``, pass the
        offset to that function instead.

        A timestamp after the last record resolves to the latest offset.
        """
        self._fetcher.seek(partition, None)
        self.forget(partition.name)
        partition.seeks += 1
        seek = partition.seeks

        def is_wanted() -> bool:
            is_current = partition.seeks == seek and partition.phase is FetchPhase.AWAITING
            return is_current and not partition.revoked

        def found(
            answer: broker_service_pb2.OffsetAnswer | None, error: MillstreamError | None
        ) -> None:
            if partition.seeks != seek or partition.phase is not FetchPhase.AWAITING:
                return  # the application has done another seek since
            if answer is None:
                partition.fail(error or NoCommittedOffsetError("no offset was found"))
            elif not answer.HasField("offset"):
                self.look_up(partition, LATEST, now_ms)
            elif use is not None:
                use(answer.offset)
            else:
                self._fetcher.seek(partition, OffsetAndEpoch(answer.offset))

        self._lookups.add(
            partition.name, partition.topic_id, position, found, now_ms, is_wanted=is_wanted
        )

    def forget(self, name: TopicPartition) -> None:
        """Cancel the lookup for a partition that was unassigned or has received a position."""
        self._wanted.pop(name, None)
        if (partition := self._fetcher.partitions.get(name)) is not None:
            self._chosen.pop(partition, None)
        self._invalidated.discard(name)

    def next_tick_ms(self) -> int | None:
        """Return the time at which ``take`` must next be called, or None if no timer is needed."""
        return self._retry_at_ms if self._may_ask() else None

    def _may_ask(self) -> bool:
        """True if offsets are wanted, and no pending commit would make the response outdated."""
        if not self._wanted or self._under_way:
            return False
        return all(self._wanted.keys().isdisjoint(each.offsets) for each in self._pending_commits())

    def take(self, now_ms: int) -> UnaryCall | None:
        """Return the request for committed offsets that is due."""
        if not self._may_ask() or now_ms < self._retry_at_ms:
            return None
        asked = dict(self._wanted)
        self._under_way = True
        request = group_coordinator_service_pb2.FetchOffsetsRequest(
            group_id=self._group_id,
            partitions=by_topic({name: partition.topic_id for name, partition in asked.items()}),
            require_stable=True,
        )

        def answered(
            response: group_coordinator_service_pb2.FetchOffsetsResponse | None,
            error: MillstreamError | None,
            now_ms: int,
        ) -> None:
            self._under_way = False
            waiting = [
                partition
                for name, partition in asked.items()
                if self._wanted.get(name) is partition
            ]
            if isinstance(error, UnstableOffsetCommitError):
                self._note_pending(now_ms)
            if response is not None:
                self._warn_at_ms = None
                self._start(waiting, response.offsets, now_ms)
            elif error is not None:
                self._failed(waiting, error, now_ms)

        return UnaryCall(methods.FETCH_OFFSETS, request, True, self._call_timeout_ms, answered)

    def _failed(self, waiting: list[FetchedPartition], error: MillstreamError, now_ms: int) -> None:
        """Ask for the committed offsets again after a pause, or fail their partitions."""
        if error.retriable:
            self._retry_at_ms = now_ms + max(self._backoff_ms, error.retry_after_ms)
        elif is_denial(error):
            self._retry_at_ms = now_ms + DENIAL_PAUSE_MS
            self.on_denied(error, now_ms)
        else:
            for partition in waiting:
                self._wanted.pop(partition.name, None)
                partition.fail(error)

    def _note_pending(self, now_ms: int) -> None:
        """Warn once if an open transaction keeps the consumer from starting."""
        if self._warn_at_ms is None:
            self._warn_at_ms = now_ms + _PENDING_WARNING_MS
        elif now_ms >= self._warn_at_ms:
            self._warn_at_ms = math.inf
            _log.warning(
                "the consumer cannot start to read until an open transaction with offsets of group"
                " %s commits, aborts or times out; see `millstream transaction list --group %s`",
                self._group_id,
                shlex.quote(self._group_id),
            )

    def _start(
        self,
        waiting: Iterable[FetchedPartition],
        offsets: Iterable[group_coordinator_service_pb2.CommittedOffset],
        now_ms: int,
    ) -> None:
        known: dict[tuple[bytes | str, int], group_coordinator_service_pb2.CommittedOffset] = {
            (offset.topic_id or offset.topic, offset.partition): offset for offset in offsets
        }
        for partition in waiting:
            self._wanted.pop(partition.name, None)
            if partition.phase is not FetchPhase.AWAITING:
                continue
            committed = known.get(partition.key) or known.get(partition.name)
            partition.basis = CommitBasis(0 if committed is None else committed.generation)
            if committed is None and partition.rewinding and partition.origin is not None:
                # The application has chosen that position with a seek, or a reset has.
                self._fetcher.seek(partition, partition.origin)
                continue
            if committed is None and partition in self._chosen:
                self._due.append(partition)  # The earlier commit has failed.
                continue
            if committed is None:
                self._begin_uncommitted(partition, now_ms)
                continue
            self.forget(partition.name)
            epoch = committed.leader_epoch if committed.HasField("leader_epoch") else None
            self._fetcher.seek(partition, OffsetAndEpoch(committed.offset, epoch))
            partition.committed = committed.offset
