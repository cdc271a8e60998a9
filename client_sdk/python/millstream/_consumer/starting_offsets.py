"""Determines where to start reading: at the committed offset, or according to auto.offset.reset.

This module does no I/O, and receives the monotonic time as ``now_ms``.
"""

import math
import shlex
from collections.abc import Callable, Iterable, Mapping

from millstream._client import methods
from millstream._client.commit_basis import CommitBasis
from millstream._client.offsets import TopicPartition
from millstream._client.retry import DENIAL_PAUSE_MS, is_denial
from millstream._consumer.effects import UnaryCall
from millstream._consumer.offset_lookups import EARLIEST, LATEST, OffsetLookups
from millstream._errors import (
    MillstreamError,
    NoCommittedOffsetError,
    OffsetOutOfRangeError,
    UnstableOffsetCommitError,
)
from millstream._fetch.fetcher import Fetcher
from millstream._fetch.partition import FetchedPartition, FetchPhase, OffsetAndEpoch
from millstream._group.commits import CommitTicket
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
    ) -> None:
        self._fetcher = fetcher
        self._lookups = lookups
        self._group_id = group_id
        self._reset_policy = reset_policy
        self._backoff_ms = backoff_ms
        self._call_timeout_ms = call_timeout_ms
        # Receives the error of a denied request, and the time.
        self.on_denied: Callable[[MillstreamError, int], None] = lambda error, now_ms: None
        # Returns the consumer's commits that are not done.
        self.pending_commits: Callable[[], Iterable[CommitTicket]] = tuple
        # Partitions that wait for their committed offset.
        self._wanted: dict[TopicPartition, FetchedPartition] = {}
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
        else:
            self.reset(partition, now_ms)

    def reset(
        self, partition: FetchedPartition, now_ms: int, cause: OffsetOutOfRangeError | None = None
    ) -> None:
        """Apply auto.offset.reset; ``none`` makes the partition fail."""
        position = _POLICIES.get(self._reset_policy)
        place = f"{partition.name.topic}-{partition.name.partition}"
        if position is not None:
            if cause is not None:
                _log.warning(
                    "%s: %s; continuing at the %s offset (auto.offset.reset), so records may be"
                    " skipped or read again",
                    place,
                    cause.message,
                    self._reset_policy,
                )
            self.look_up(partition, position, now_ms)
        else:
            partition.fail(
                cause
                or NoCommittedOffsetError(
                    f"{place} has no committed offset, and auto.offset.reset is none"
                )
            )

    def look_up(
        self, partition: FetchedPartition, position: broker_service_pb2.Position, now_ms: int
    ) -> None:
        """Seek to the earliest offset, the latest offset, or a timestamp.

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
            else:
                self._fetcher.seek(partition, OffsetAndEpoch(answer.offset))

        self._lookups.add(
            partition.name, partition.topic_id, position, found, now_ms, is_wanted=is_wanted
        )

    def forget(self, name: TopicPartition) -> None:
        """Cancel the lookup for a partition that was unassigned or has received a position."""
        self._wanted.pop(name, None)
        self._invalidated.discard(name)

    def next_tick_ms(self) -> int | None:
        """Return the time at which ``take`` must next be called, or None if no timer is needed."""
        return self._retry_at_ms if self._may_ask() else None

    def _may_ask(self) -> bool:
        """True if offsets are wanted, and no pending commit would make the response outdated."""
        if not self._wanted or self._under_way:
            return False
        return all(self._wanted.keys().isdisjoint(each.offsets) for each in self.pending_commits())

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
            elif error is not None and error.retriable:
                self._retry_at_ms = now_ms + max(self._backoff_ms, error.retry_after_ms)
            elif error is not None and is_denial(error):
                self._retry_at_ms = now_ms + DENIAL_PAUSE_MS
                self.on_denied(error, now_ms)
            elif error is not None:
                for partition in waiting:
                    self._wanted.pop(partition.name, None)
                    partition.fail(error)

        return UnaryCall(methods.FETCH_OFFSETS, request, True, self._call_timeout_ms, answered)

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
                # With auto.offset.reset=latest, a reset would skip the aborted records.
                self._fetcher.seek(partition, partition.origin)
                continue
            if committed is None:
                self._begin_uncommitted(partition, now_ms)
                continue
            self.forget(partition.name)
            epoch = committed.leader_epoch if committed.HasField("leader_epoch") else None
            self._fetcher.seek(partition, OffsetAndEpoch(committed.offset, epoch))
            partition.committed = committed.offset
