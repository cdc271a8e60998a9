"""Returns the lines of a log query, or follows them."""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import NamedTuple

from millstream.v1 import search_service_pb2 as search_pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.search.logql.calls.context import QueryContext
from millstream_server.search.logql.calls.searching import check_complete, failures_in, search
from millstream_server.search.logql.syntax.tree import LogQuery
from millstream_server.search.results.log_entries import LogEntry, LogEntryRange, decode_entry

_RESULT_MIB_MAX = 32
SAMPLE_MIB_MAX = 8


class LogLines(NamedTuple):
    """Entries, and the reasons why others may be missing."""

    entries: list[LogEntry]
    warnings: list[str]


async def query_lines(
    context: QueryContext,
    query: LogQuery,
    start_ns: int,
    end_ns: int,
    *,
    limit: int,
    backward: bool,
) -> LogLines:
    """Return the first lines of [start, end) in the given direction. Raises ServiceError."""
    if start_ns >= end_ns or not limit:
        return LogLines([], [])
    # One more line shows whether the limit separates lines with the same time.
    options = search_pb.SearchRequest(limit=limit + 1, newest_first=backward)
    times = LogEntryRange(start_ns, end_ns, options.limit, backward=backward)
    query = context.runnable(query)
    async with aclosing(search(context, query, times.ms, times, options)) as responses:
        (entries, warnings), _ = await _stored_lines(responses)
    if entries:
        context.matched_selectors.add(query.matchers)
    if len(entries) > limit and entries.pop().time_ns == entries[-1].time_ns:
        warnings.append(
            f"The limit of {limit} omits lines with the same timestamp as the last line, so paging "
            "by time skips them. Raise the limit or narrow the query."
        )
    return LogLines(entries, warnings)


async def sample_lines(
    context: QueryContext, query: LogQuery, times_ns: range, *, limit: int
) -> list[LogEntry]:
    """Return the newest lines, but fewer than the limit if they are large. Raises ServiceError."""
    entries: list[LogEntry] = []
    if not times_ns:
        return entries
    options = search_pb.SearchRequest(limit=limit, newest_first=True)
    times = LogEntryRange(times_ns.start, times_ns.stop, limit, backward=True)
    size_bytes = 0
    query = context.runnable(query)
    async with aclosing(search(context, query, times.ms, times, options)) as responses:
        async for response in responses:
            entries += _entries_in(response)
            size_bytes += sum(len(hit.record.value) for hit in response.hits)
            if size_bytes > SAMPLE_MIB_MAX << 20:
                check_complete(response.progress)
                break
    return entries


async def follow_lines(
    context: QueryContext, query: LogQuery, start_ns: int, *, limit: int
) -> AsyncGenerator[LogLines]:
    """Yield the newest stored lines, oldest first, and then the lines that arrive. A result may be
    empty. Raises ServiceError."""
    options = search_pb.SearchRequest(limit=limit, newest_first=True, follow=True)
    times = LogEntryRange(start_ns, None, limit, backward=True)
    query = context.runnable(query)
    async with aclosing(search(context, query, times.ms, times, options)) as responses:
        stored, response = await _stored_lines(responses)
        yield LogLines(stored.entries[::-1], stored.warnings)
        del stored
        while response is not None:
            warnings = [*failures_in(response.progress), *response.progress.transaction_hints]
            yield LogLines(_entries_in(response), warnings)
            response = await anext(responses, None)


async def _stored_lines(
    responses: AsyncGenerator[search_pb.SearchResponse],
) -> tuple[LogLines, search_pb.SearchResponse | None]:
    """Return the stored lines, and the first response about new lines if the search follows."""
    entries: list[LogEntry] = []
    progress = search_pb.SearchProgress()
    size_bytes = 0
    async for response in responses:
        if response.progress.following:
            return LogLines(entries, failures_in(progress)), response
        size_bytes += sum(len(hit.record.value) for hit in response.hits)
        if size_bytes > _RESULT_MIB_MAX << 20:
            raise ServiceError(
                Reason.INVALID_REQUEST,
                f"the lines and their labels exceed {_RESULT_MIB_MAX} MiB; set a limit below "
                f"{len(entries)}, or narrow the query",
            )
        entries += _entries_in(response)
        progress = response.progress
    return LogLines(entries, failures_in(progress)), None


def _entries_in(response: search_pb.SearchResponse) -> list[LogEntry]:
    return [decode_entry(hit.record.value) for hit in response.hits]
