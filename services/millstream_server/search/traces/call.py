"""Serves `GetTrace`."""

import asyncio
from collections.abc import AsyncGenerator, Iterator
from contextlib import aclosing

from millstream.v1 import search_service_pb2 as pb
from millstream.v1.search_traces_pb2 import GetTraceRequest
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.logs.derived_fields.fields import DURATION
from millstream_server.logs.fields.times.fine_time import NANOS_PER_MS
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.text.topic_patterns import LOG_TOPICS
from millstream_server.search.results.hits import HitSelection
from millstream_server.search.service import Searches
from millstream_server.search.traces.query import (
    id_in,
    is_about_missing_field,
    query_for,
    span_query_for,
)
from millstream_server.search.traces.rows import Row, row_of
from millstream_server.search.traces.tree import TraceTree

# Each of these takes a few milliseconds of the event loop.
_STEPS_PER_PAUSE = 1000
_ROWS_PER_RESPONSE = 500


async def get_trace(
    searches: Searches, request: GetTraceRequest, caller: Caller
) -> AsyncGenerator[pb.GetTraceResponse]:
    """Yield the progress, and then the rows. Raises ServiceError."""
    try:
        wanted_id = id_in(request.id)
    except ValueError as error:
        raise ServiceError(Reason.INVALID_REQUEST, f"id: {error}") from None
    tree = TraceTree(wanted_id)
    progress = pb.SearchProgress()
    with searches.admitted():
        async with aclosing(_collect(searches, request, caller, wanted_id, tree)) as states:
            async for progress in states:
                yield pb.GetTraceResponse(progress=progress)
        until_ns = progress.until_ms * NANOS_PER_MS if progress.HasField("until_ms") else None
        for step, _ in enumerate(tree.build(until_ns, has_gaps=bool(progress.failures)), 1):
            if step % _STEPS_PER_PAUSE == 0:
                await asyncio.sleep(0)
        progress.limit_reached = tree.is_cut
        summary = tree.summary()
        for rows in _portions(tree.rows):
            messages = map(tree.message_of, rows)
            yield pb.GetTraceResponse(rows=messages, progress=progress, summary=summary)
            await asyncio.sleep(0)


def _portions(rows: list[Row]) -> Iterator[list[Row]]:
    """Yield the rows of each response, of which there is at least one. An event or a link counts
    like a row."""
    portion: list[Row] = []
    size = 0
    for row in rows:
        if size >= _ROWS_PER_RESPONSE:
            yield portion
            portion, size = [], 0
        portion.append(row)
        size += 1 + len(row.events) + len(row.links)
    yield portion


async def _collect(
    searches: Searches, request: GetTraceRequest, caller: Caller, wanted_id: str, tree: TraceTree
) -> AsyncGenerator[pb.SearchProgress]:
    """Add the spans and lines to the tree, oldest first, until it has too many of either."""
    search = pb.SearchRequest(
        topics=request.topics or [LOG_TOPICS],
        query=query_for(wanted_id),
        since=request.since,
        until=request.until,
        interpret=True,
        fields=[DURATION],
    )
    async with aclosing(_search(searches, search, caller, tree)) as states:
        async for progress in states:
            yield progress
            if tree.has_too_many_spans:
                return
            if tree.has_too_many_lines:
                break
        else:
            return
    # Millions of lines may follow, so a search of its own finds the spans among them.
    search.query = span_query_for(wanted_id)
    tree.forget_spans()
    async with aclosing(_search(searches, search, caller, tree)) as states:
        async for progress in states:
            yield progress
            if tree.has_too_many_spans:
                return


async def _search(
    searches: Searches, search: pb.SearchRequest, caller: Caller, tree: TraceTree
) -> AsyncGenerator[pb.SearchProgress]:
    """Add the hits of one search to the tree."""
    # Interpreting a span would take ten times as long as decoding its known layout.
    found = searches.run(search, caller, HitSelection(search, skips_spans=True))
    responses = searches.with_policies(found, search.topics, search.query, caller)
    async with aclosing(responses):
        async for response in responses:
            for hit in response.hits:
                tree.add(row_of(hit))
            progress = response.progress
            for texts in (progress.warnings, progress.hints):
                texts[:] = [text for text in texts if not is_about_missing_field(text)]
            yield progress
