"""Runs one range aggregation on the broker that received the query."""

import asyncio

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.search.logql.calls.context import QueryContext
from millstream_server.search.logql.calls.searching import aggregate
from millstream_server.search.logql.series import Matrix
from millstream_server.search.logql.syntax.tree import Grouping, RangeAggregation
from millstream_server.search.results.samples.merge import SampleTotals

_LISTED_FAILURES_MAX = 3


async def range_samples(
    context: QueryContext, node: RangeAggregation, times_ns: range, summed: Grouping | None = None
) -> Matrix:
    """Evaluate an aggregation at some times. If the caller will sum the series by a grouping, they
    may already be summed. Raises LogQLError and ServiceError."""
    matrix: Matrix = {}
    if not times_ns:
        return matrix
    totals = SampleTotals(node, times_ns, summed)
    if failures := await aggregate(context, node.query, totals.windows.times_ms, totals):
        raise ServiceError(
            Reason.UNAVAILABLE,
            "a metric query does not evaluate partial data. "
            + " ".join(failures[:_LISTED_FAILURES_MAX])
            + ' If the query does not need these topics, add a matcher such as topic="NAME" to '
            "its selector.",
        )
    for _ in totals.write(matrix):
        await asyncio.sleep(0)
    return matrix
