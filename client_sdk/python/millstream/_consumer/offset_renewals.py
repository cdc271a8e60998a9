"""Keeps the committed offsets of manually assigned partitions from expiring.

The coordinator knows the members of a group, but not a consumer that assigns partitions to itself.
On a quiet partition, such a consumer commits nothing. This module does no I/O, and receives the
monotonic time as ``now_ms``.
"""

from collections.abc import Mapping

from millstream._client import methods
from millstream._client.offsets import TopicPartition
from millstream._client.retry import is_denial
from millstream._consumer.effects import UnaryCall
from millstream._errors import MillstreamError
from millstream._fetch.partition import FetchedPartition
from millstream._group.ownership import by_topic
from millstream.v1.group_coordinator_service_pb2 import CommitOffsetsRequest

# A quarter of the shortest retention, which is a minute.
_INTERVAL_MS = 15_000
# A consumer that may only read the group's offsets must not fill the audit log.
_DENIED_INTERVAL_MS = 3_600_000


class OffsetRenewals:
    """The timer of the renewals."""

    def __init__(self, group_id: str) -> None:
        self._group_id = group_id
        self._due_at_ms: int | None = None

    def assigned(self, now_ms: int) -> None:
        """Renew at once, because the offsets of new partitions may be about to expire."""
        if self._group_id:
            self._due_at_ms = now_ms

    def next_tick_ms(self) -> int | None:
        """Return the time at which ``take`` must next be called, or None if no timer is needed."""
        return self._due_at_ms

    def take(
        self, assigned: Mapping[TopicPartition, FetchedPartition], now_ms: int
    ) -> UnaryCall | None:
        """Return the call that is due for the manually assigned partitions."""
        if not assigned:
            self._due_at_ms = None
        if self._due_at_ms is None or now_ms < self._due_at_ms:
            return None
        self._due_at_ms = now_ms + _INTERVAL_MS
        partitions = by_topic({name: partition.topic_id for name, partition in assigned.items()})
        request = CommitOffsetsRequest(group_id=self._group_id, renewed=partitions)
        return UnaryCall(methods.COMMIT_OFFSETS, request, True, _INTERVAL_MS, self._answered)

    def _answered(self, response: object, error: MillstreamError | None, now_ms: int) -> None:
        """The next renewal repeats a failed one."""
        if error is not None and is_denial(error):
            self._due_at_ms = now_ms + _DENIED_INTERVAL_MS
