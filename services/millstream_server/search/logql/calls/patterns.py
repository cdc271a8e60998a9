"""Lists the patterns of the lines that a selector matches."""

import asyncio

from millstream_server.logs.fields.times.fine_time import NANOS_PER_MS
from millstream_server.search.logql.calls.context import QueryContext
from millstream_server.search.logql.calls.searching import covering_ms, run_aggregation
from millstream_server.search.logql.syntax.tree import LogQuery
from millstream_server.search.results.patterns.loki_listing import LokiPattern, LokiPatternListing


async def list_line_patterns(
    context: QueryContext, selector: LogQuery, times_ns: range, step_ns: int
) -> tuple[list[LokiPattern], list[str]]:
    """Return the patterns of all selected lines, and warnings. Raises ServiceError."""
    times_ms = covering_ms(times_ns)
    listing = LokiPatternListing(times_ms, step_ns // NANOS_PER_MS, context.searches.memory_bytes)
    await run_aggregation(context, selector, times_ms, listing)
    for _ in listing.finish():
        await asyncio.sleep(0)
    return listing.patterns, listing.warnings()
