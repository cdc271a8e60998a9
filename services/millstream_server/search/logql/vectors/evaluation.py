"""Evaluates a metric query on the broker that received it."""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial

from msgspec.structs import replace

from millstream_server.search.logql.calls.context import QueryContext
from millstream_server.search.logql.calls.searching import run_aggregation, without_tenant_matchers
from millstream_server.search.logql.errors import LogQLError
from millstream_server.search.logql.series import Matrix
from millstream_server.search.logql.syntax.tree import (
    BinaryOperation,
    Grouping,
    LabelReplace,
    MetricQuery,
    Number,
    RangeAggregation,
    Vector,
    VectorAggregation,
)
from millstream_server.search.logql.vectors.aggregations import (
    ONE_GROUP,
    Calculation,
    aggregate,
)
from millstream_server.search.logql.vectors.operators import combine, combine_scalars
from millstream_server.search.logql.vectors.relabeling import replace_label
from millstream_server.search.results.samples.merge import SampleTotals

#: The labels that the enclosing ``by`` and ``on`` clauses name, or that ``label_replace`` reads.
OuterLabels = tuple[str, ...]
#: Returns the series of a range aggregation. It may already sum them by the grouping.
Sampler = Callable[[RangeAggregation, range, Grouping | None, OuterLabels], Awaitable[Matrix]]

#: The samples of all operands together. No function or operator increases their number.
SAMPLES_MAX = 2_000_000
# Processing this many samples takes about a millisecond.
_SAMPLES_PER_PAUSE = 4000
_SERIES_COST = 10


async def evaluate(context: QueryContext, query: MetricQuery, times_ns: range) -> Matrix | float:
    """Return the series of a query at some times, or its value if it is a scalar. Series are sorted
    by their labels, unless the query ranks them. Raises LogQLError and ServiceError."""
    evaluator = MetricEvaluator(partial(_range_samples, context), times_ns)
    return await evaluator.value_of(context.runnable(query))


class MetricEvaluator:
    """Runs the range aggregations of a query in sequence, because it was admitted as one search."""

    def __init__(self, sampler: Sampler, times_ns: range) -> None:
        self._sampler = sampler
        self._times_ns = times_ns
        self._samples = 0
        # A repeated operand, as in (a - b) / a, must see the same lines each time.
        self._sampled: dict[tuple[RangeAggregation, Grouping | None, OuterLabels], Matrix] = {}

    async def value_of(
        self, node: MetricQuery, summed: Grouping | None = None, outer: OuterLabels = ()
    ) -> Matrix | float:
        """Evaluate an expression. ``summed`` is the grouping of a directly enclosing sum."""
        match node:
            case Number():
                return node.value
            case Vector():
                return self._counted({(): dict.fromkeys(self._times_ns, node.value)})
            case RangeAggregation():
                key = node, summed, outer
                if key not in self._sampled:
                    self._sampled[key] = await self._sampler(node, self._times_ns, summed, outer)
                return self._counted(self._sampled[key])
            case VectorAggregation():
                grouping = (node.grouping or ONE_GROUP) if node.function == "sum" else None
                inner = _with_named(outer, node.grouping)
                operand = await self.value_of(node.operand, grouping, inner)
                assert isinstance(operand, dict)
                return await _run(aggregate(node, operand))
            case LabelReplace():
                inner = _with_named(outer, Grouping((node.source,)))
                operand = await self.value_of(node.operand, outer=inner)
                assert isinstance(operand, dict)
                return await _run(replace_label(node, operand))
            case BinaryOperation():
                inner = _with_named(outer, node.matching)
                left = await self.value_of(node.left, outer=inner)
                right = await self.value_of(node.right, outer=inner)
                if isinstance(left, dict) or isinstance(right, dict):
                    return await _run(combine(node, left, right))
                return combine_scalars(node, left, right)

    def _counted(self, matrix: Matrix) -> Matrix:
        self._samples += sum(map(len, matrix.values()))
        if self._samples > SAMPLES_MAX:
            raise LogQLError(
                f"the query needs more than {SAMPLES_MAX:,} samples; use a larger step, a shorter "
                "time range, or sum by fewer labels"
            )
        return {labels: matrix[labels] for labels in sorted(matrix) if matrix[labels]}


def _with_named(outer: OuterLabels, grouping: Grouping | None) -> OuterLabels:
    if grouping is None or grouping.without:
        return outer
    return tuple(sorted({*outer, *grouping.names}))


async def _run(calculation: Calculation) -> Matrix:
    try:
        while True:
            await asyncio.sleep(0)
            work = 0
            while work < _SAMPLES_PER_PAUSE:
                work += next(calculation) + _SERIES_COST
    except StopIteration as finished:
        result: Matrix = finished.value
        return result


async def _range_samples(
    context: QueryContext,
    node: RangeAggregation,
    times_ns: range,
    summed: Grouping | None,
    outer: OuterLabels,
) -> Matrix:
    """Evaluate an aggregation at some times. If the caller will sum the series by a grouping, they
    may already be summed. Raises LogQLError and ServiceError."""
    matrix: Matrix = {}
    if not times_ns:
        return matrix
    for_workers = replace(node, query=without_tenant_matchers(context, node.query))
    totals = SampleTotals(for_workers, times_ns, summed, outer)
    await run_aggregation(context, node.query, totals.windows.times_ms, totals)
    for _ in totals.write(matrix):
        await asyncio.sleep(0)
    if _shows_lines(node, matrix, len(times_ns)):
        context.matched_selectors.add(node.query.matchers)
    return matrix


def _shows_lines(node: RangeAggregation, matrix: Matrix, step_count: int) -> bool:
    """True if the result of an aggregation shows that it has found a line."""
    if node.function == "absent_over_time":
        return sum(map(len, matrix.values())) < step_count
    return bool(matrix)
