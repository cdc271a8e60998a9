"""Looks up the earliest offset, the latest offset, or an offset by timestamp.

Lookups that are due at the same time share one request. This module does no I/O, and receives the
monotonic time as ``now_ms``.
"""

from collections.abc import Callable
from dataclasses import dataclass

from millstream._client import methods
from millstream._client.offsets import TopicPartition
from millstream._client.retry import DENIAL_PAUSE_MS, is_denial, pause_ms
from millstream._consumer.effects import UnaryCall
from millstream._errors import MillstreamError, TimedOutError
from millstream._errors.base import MakeError
from millstream._fetch.session import isolation_level
from millstream.v1 import broker_service_pb2 as pb

EARLIEST = pb.Position(earliest=True)
LATEST = pb.Position(latest=True)

# Maximum queries in a request.
_QUERIES_MAX = 1000

# Called with (result, None) or (None, error).
Found = Callable[[pb.OffsetAnswer | None, MillstreamError | None], None]


@dataclass(eq=False, slots=True)
class _OffsetLookup:
    partition: TopicPartition
    topic_id: bytes
    position: pb.Position
    # None: no time limit.
    deadline_ms: int | None
    found: Found
    retry_at_ms: int
    is_wanted: Callable[[], bool]
    attempts: int = 0
    under_way: bool = False
    # True after a denial. One forbidden topic fails a whole request, so topics are then separated.
    isolated: bool = False


class OffsetLookups:
    """The offset lookups that have no result yet."""

    def __init__(
        self,
        make_error: MakeError,
        backoff_ms: int,
        call_timeout_ms: int,
        *,
        read_committed: bool = True,
    ) -> None:
        self._isolation_level = isolation_level(read_committed=read_committed)
        self._make_error = make_error
        self._backoff_ms = backoff_ms
        self._call_timeout_ms = call_timeout_ms
        self._lookups: list[_OffsetLookup] = []
        # Receives the error of a denied lookup that will be retried, and the time.
        self.on_denied: Callable[[MillstreamError, int], None] = lambda error, now_ms: None

    def add(
        self,
        partition: TopicPartition,
        topic_id: bytes,
        position: pb.Position,
        found: Found,
        now_ms: int,
        deadline_ms: int | None = None,
        is_wanted: Callable[[], bool] = lambda: False,
    ) -> None:
        """Look up an offset. The topic name is used if the topic id is empty.

        A denied lookup is retried for as long as ``is_wanted`` returns True.
        """
        self._lookups.append(
            _OffsetLookup(partition, topic_id, position, deadline_ms, found, now_ms, is_wanted)
        )

    def fail_all(self, error: MillstreamError) -> None:
        """Fail all pending lookups."""
        for lookup in list(self._lookups):
            self._end(lookup, None, error)

    def next_tick_ms(self) -> int | None:
        """Return the time at which ``take`` must next be called, or None if no timer is needed."""
        times = [lookup.retry_at_ms for lookup in self._lookups if not lookup.under_way]
        times += [lookup.deadline_ms for lookup in self._lookups if lookup.deadline_ms is not None]
        return min(times, default=None)

    def take(self, now_ms: int) -> UnaryCall | None:
        """Return the request for all lookups that are due."""
        for lookup in [lookup for lookup in self._lookups if _expired(lookup, now_ms)]:
            self._end(lookup, None, TimedOutError("the offset lookup timed out"))
        due = [
            lookup
            for lookup in self._lookups
            if not lookup.under_way and lookup.retry_at_ms <= now_ms
        ][:_QUERIES_MAX]
        if not due:
            return None
        if any(lookup.isolated for lookup in due):
            due = [lookup for lookup in due if lookup.partition.topic == due[0].partition.topic]
        for lookup in due:
            lookup.under_way = True
        request = pb.ListOffsetsRequest(
            queries=[
                pb.OffsetQuery(
                    topic=lookup.partition.topic,
                    topic_id=lookup.topic_id,
                    partition=lookup.partition.partition,
                    position=lookup.position,
                )
                for lookup in due
            ],
            isolation_level=self._isolation_level,
        )

        def answered(
            response: pb.ListOffsetsResponse | None, error: MillstreamError | None, now_ms: int
        ) -> None:
            answers = [] if response is None else list(response.answers)
            if error is None and len(answers) != len(due):
                error = self._make_error(
                    1, "the broker's response omits some of the requested offsets"
                )
            for index, lookup in enumerate(due):
                answer = answers[index] if index < len(answers) else None
                self._settle(lookup, answer, error if answer is None else None, now_ms)

        return UnaryCall(methods.LIST_OFFSETS, request, False, self._call_timeout_ms, answered)

    def _settle(
        self,
        lookup: _OffsetLookup,
        answer: pb.OffsetAnswer | None,
        error: MillstreamError | None,
        now_ms: int,
    ) -> None:
        lookup.under_way = False
        if answer is not None and answer.error:
            error = self._make_error(answer.error, answer.message, answer.retry)
        if error is None:
            self._end(lookup, answer, None)
        elif is_denial(error) and not lookup.isolated:
            lookup.isolated = True
        elif is_denial(error) and lookup.is_wanted():
            lookup.retry_at_ms = now_ms + DENIAL_PAUSE_MS
            self.on_denied(error, now_ms)
        elif error.retriable:
            delay_ms = pause_ms(self._backoff_ms, lookup.attempts)
            lookup.attempts += 1
            lookup.retry_at_ms = now_ms + max(delay_ms, error.retry_after_ms)
        else:
            self._end(lookup, None, error)

    def _end(
        self, lookup: _OffsetLookup, answer: pb.OffsetAnswer | None, error: MillstreamError | None
    ) -> None:
        if lookup in self._lookups:
            self._lookups.remove(lookup)
            lookup.found(answer, error)


def _expired(lookup: _OffsetLookup, now_ms: int) -> bool:
    return lookup.deadline_ms is not None and now_ms >= lookup.deadline_ms
