"""Keeps standing queries up to date, and computes their series for the past."""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress

from millstream.v1.search_service_pb2 import SearchHit
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.fields.traces.spans import span_duration_ms
from millstream_server.logs.parsers.topic_parsers import parsers_for
from millstream_server.runtime.rpc.access import Access
from millstream_server.runtime.rpc.callers import ANONYMOUS, Caller
from millstream_server.search.gather.context import SearchContext
from millstream_server.search.gather.position import PartitionRange
from millstream_server.search.standing.arrivals.ranges import AHEAD, ArrivalRange, LineSelection
from millstream_server.search.standing.arrivals.topic import TopicArrivals, TopicArrivalState
from millstream_server.search.standing.reading.calls import StandingCalls
from millstream_server.search.standing.reading.progress import StandingProgress
from millstream_server.search.standing.reading.series import StandingSeries
from millstream_server.search.standing.windows.model import LineRef, StandingQuery

# A new leader needs a moment before it serves reads. Nobody waits for a longer failure.
_PATIENCE_MS = 1500


class StandingQueries:
    """The standing queries of one broker. If reading has crashed, ``advance`` and ``settled`` raise
    its error, and the object must be replaced."""

    def __init__(self, context: SearchContext) -> None:
        self._context = context
        self._progress = StandingProgress(context.log_topics, is_live=True)
        # Queries of different owners share scans, so the node makes the calls for itself.
        self._node = Caller(ANONYMOUS, "", context.routing.node_id)
        self._calls = StandingCalls(context, self._progress, self._node, is_urgent=True)
        self._owners: dict[str, tuple[str, frozenset[str], str]] = {}

    def put(self, name: str, query: StandingQuery, caller: Caller) -> StandingSeries:
        """Add or replace a query, which reads the topics that ``caller.access`` permits. An equal
        query of the same caller keeps its results."""
        owner = caller.principal, caller.groups, caller.address
        if self._owners.get(name) != owner:
            self._progress.remove(name)
        self._owners[name] = owner
        return self._progress.put(name, query, caller.access)

    def remove(self, name: str) -> None:
        """Remove a query, if it exists."""
        self._progress.remove(name)
        self._owners.pop(name, None)

    def advance(self, now_ms: int, oldest_end_ms: int) -> None:
        """Begin to read up to the present, for the windows that end from ``oldest_end_ms`` to
        ``now_ms``. If either time moves back, all queries load their windows again."""
        self._progress.begin_round(now_ms, oldest_end_ms)
        self._calls.proceed()

    def prefer(self, name: str) -> None:
        """Let a query with a short window load it before the other queries."""
        series = self._progress.series.get(name)
        if series is not None and series.reader is not None and not series.reader.is_preferred:
            series.reader.is_preferred = True
            self._calls.regroup()

    def restore_arrivals(self, states: Mapping[bytes, TopicArrivalState]) -> None:
        """Continue with the ``arrival_states`` of another broker, before the first round."""
        topics = self._context.routing.image.topics
        for topic_id in states.keys() & topics.keys():
            self._progress.arrivals[topic_id] = TopicArrivals(
                topics[topic_id].name, states[topic_id], self._context.routing.image.clock
            )

    def arrival_states(self) -> dict[bytes, TopicArrivalState]:
        """Return what must survive a failover, by the ids of the topics that have such a state."""
        states = {topic_id: topic.state for topic_id, topic in self._progress.arrivals.items()}
        return {key: state for key, state in states.items() if state != TopicArrivalState()}

    def arrivals(self, topic_id: bytes) -> TopicArrivals | None:
        """Return what is known about the untimely lines of a topic, unless it has been deleted."""
        return self._progress.arrivals.get(topic_id)

    def all_arrivals(self) -> dict[bytes, TopicArrivals]:
        """Return ``arrivals`` for each topic that a query has read, by its id."""
        return dict(self._progress.arrivals)

    def take_backlogs(self) -> list[tuple[bytes, ArrivalRange]]:
        """Return the backlogs that have become due, each with the id of its topic."""
        return self._progress.take_backlogs()

    async def read_past(
        self,
        queries: Sequence[tuple[StandingQuery, Access]],
        ends_ms: range,
        selections: Mapping[bytes, LineSelection],
    ) -> list[StandingSeries]:
        """Like ``past_series``, but on the workers for alerts, and for queries that share their
        scans. ``selections`` narrow the lines of some topics, by their ids."""
        progress = StandingProgress(self._context.log_topics, is_live=False)
        progress.selections = selections
        found = [progress.put(str(number), *query) for number, query in enumerate(queries)]
        progress.begin_round(ends_ms.stop - 1, ends_ms.start)
        await _read_past(self._context, progress, self._node, is_urgent=True)
        return found

    async def settled(self, name: str, timeout_s: float) -> bool:
        """Wait until the latest window of a query waits for no read. False: it timed out."""
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self._calls.settled(name, _PATIENCE_MS)
                return True
        return False

    async def read_lines(self, lines: Sequence[LineRef], timeout_s: float) -> list[SearchHit]:
        """Return the interpreted text of lines, except those that cannot be read in time. The
        caller checks the permissions."""
        found = await asyncio.gather(*(self._read_line(line, timeout_s) for line in lines))
        return [hit for hits in found for hit in hits]

    async def close(self) -> None:
        """Stop reading."""
        await self._calls.close()

    async def _read_line(self, line: LineRef, timeout_s: float) -> Sequence[SearchHit]:
        place = PartitionRange(line.topic, line.topic_id, line.partition)
        request = line_request(self._context, place, line.offset)
        request.is_urgent = True
        with suppress(ServiceError, TimeoutError):
            async with asyncio.timeout(timeout_s):
                response = await self._calls.leaders.search_chunk(place, request)
                if any(rest.is_archived for rest in response.remaining):
                    request.is_archived = True
                    response = await self._calls.leaders.search_chunk(place, request)
                return [hit for hit in response.hits if self._is_same(line, hit)]
        return []

    def _is_same(self, line: LineRef, hit: SearchHit) -> bool:
        """After a truncation, the offset may belong to another line."""
        lag_ms = line.time_ms - hit.record.timestamp_ms
        duration_ms = span_duration_ms(hit.record.value_text.encode())
        arrivals = self.arrivals(line.topic_id)
        clocks = (AHEAD, *(arrivals.slow_clocks if arrivals else ()))
        return any(
            not own_ms or any(clock.has(line.time_ms, own_ms) for clock in clocks)
            for own_ms in (lag_ms, lag_ms - duration_ms)
        )


def line_request(
    context: SearchContext, place: PartitionRange, offset: int
) -> pb.SearchSpanRequest:
    """Return the request for the interpreted text of one line."""
    return pb.SearchSpanRequest(
        topic_id=place.topic_id,
        topic=place.topic,
        partition=place.number,
        start_offset=offset,
        end_offset=offset + 1,
        hits_max=1,
        bytes_max=1,
        hits=pb.HitOptions(text=True, interpret=True),
        parsers=parsers_for(context.routing.image, place.topic, context.log_topics).encoded,
    )


async def past_series(
    context: SearchContext,
    query: StandingQuery,
    caller: Caller,
    first_end_ms: int,
    last_end_ms: int,
) -> StandingSeries:
    """Return the series for the windows with these ends. Like a search, it uses the search workers
    and the caller's quota, and waits for a failover. Raises ServiceError if an open transaction
    hides finished lines."""
    progress = StandingProgress(context.log_topics, is_live=False)
    series = progress.put("", query, caller.access)
    progress.begin_round(last_end_ms, first_end_ms)
    await _read_past(context, progress, caller, is_urgent=False)
    return series


async def _read_past(
    context: SearchContext, progress: StandingProgress, caller: Caller, *, is_urgent: bool
) -> None:
    calls = StandingCalls(context, progress, caller, is_urgent=is_urgent)
    try:
        for name in progress.series:
            await calls.settled(name, context.failover_ms)
    finally:
        await calls.close()
