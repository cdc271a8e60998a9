"""The range functions, as states that workers compute and the broker merges. No I/O."""

import math
import operator
from collections.abc import Callable
from functools import lru_cache
from itertools import filterfalse, repeat
from typing import Any, NamedTuple

from millstream_server.search.logql.syntax.parser import parse
from millstream_server.search.logql.syntax.tree import RangeAggregation
from millstream_server.search.logql.units import SECOND_NS
from millstream_server.search.results.samples.quantiles import RankedValues

# The number of values, their mean, and the sum of their squared deviations.
_Moments = tuple[int, float, float]
_TIMED_COLUMNS = ("times_ms", "nanos", "offsets", "values")
#: An estimate of the memory for a state, unless it keeps many values.
STATE_BYTES = 200


class Reducer(NamedTuple):
    """Reduces the values of lines to one number, in any order."""

    #: The columns of ``ScannedSamples`` for the members of a state. A state with a single member is
    #: not a tuple.
    columns: tuple[str, ...]
    #: Returns the state of one line, given its value. With ``needs_time``, it is given the line's
    #: timestamp, nanoseconds, offset and value.
    of: Callable[[Any], Any]
    #: Returns the state of both arguments' lines. It may change the first argument.
    merge: Callable[[Any, Any], Any]
    result: Callable[[Any], float]
    #: Returns the state of one or more lines, given their values. None with ``needs_time``.
    of_all: Callable[[list[float]], Any] | None = None
    copy: Callable[[Any], Any] = lambda state: state
    size_bytes: Callable[[Any], int] = lambda _: STATE_BYTES
    needs_time: bool = False


@lru_cache(maxsize=64)
def range_aggregation_in(expression: str) -> RangeAggregation:
    """Parse ``SampleOptions.expression``. Raises LogQLError."""
    node = parse(expression, may_match_all=True)
    assert isinstance(node, RangeAggregation)
    return node


def reducer_for(node: RangeAggregation) -> Reducer:
    """Return the reducer of an aggregation. That of ``absent_over_time`` finds the lines."""
    seconds = node.range_ns / SECOND_NS
    share = node.parameter or 0.0
    if node.function in ("rate", "bytes_rate"):
        return _SUM._replace(result=lambda total: total / seconds)
    if node.function == "quantile_over_time":
        return Reducer(
            ("frequencies",),
            RankedValues.of,
            RankedValues.merge,
            result=lambda values: values.quantile(share),
            of_all=RankedValues.of_all,
            copy=lambda values: RankedValues().merge(values),
            size_bytes=RankedValues.size_bytes,
        )
    return _REDUCERS[node.function]


def measures_bytes(node: RangeAggregation) -> bool:
    """True if the value of a line is its size."""
    return node.function in ("bytes_over_time", "bytes_rate")


def is_additive(node: RangeAggregation) -> bool:
    """True if the sum of some series equals the result for all their lines together."""
    return reducer_for(node).merge is _SUM.merge


def _merged_moments(one: _Moments, other: _Moments) -> _Moments:
    """Chan's formula, which stays precise for large values that differ little."""
    one_count, one_mean, one_squares = one
    other_count, other_mean, other_squares = other
    count = one_count + other_count
    distance = other_mean - one_mean
    shift = distance * other_count / count
    return count, one_mean + shift, one_squares + other_squares + distance * shift * one_count


def _moments_of(values: list[float]) -> _Moments:
    """Measure from the first value, so that equal values have no deviation at all."""
    first = values[0]
    distances = list(map(operator.sub, values, repeat(first)))
    shift = sum(distances) / len(values)
    deviations = list(map(operator.sub, distances, repeat(shift)))
    return len(values), first + shift, sum(map(operator.mul, deviations, deviations))


def _extreme(is_better: Callable[[float, float], bool], best_of: Callable[..., float]) -> Reducer:
    return _SUM._replace(
        merge=lambda one, other: other if is_better(other, one) or math.isnan(one) else one,
        of_all=lambda values: best_of(filterfalse(math.isnan, values), default=math.nan),
    )


_SUM = Reducer(("values",), float, operator.add, float, of_all=sum)
_VARIANCE = Reducer(
    ("counts", "values", "squared_deviations"),
    lambda value: (1, value, 0.0 if math.isfinite(value) else math.nan),
    _merged_moments,
    lambda moments: moments[2] / moments[0],
    of_all=_moments_of,
)
_REDUCERS = {
    "count_over_time": _SUM,
    "bytes_over_time": _SUM,
    "absent_over_time": _SUM,
    "sum_over_time": _SUM,
    "avg_over_time": Reducer(
        ("values", "counts"),
        lambda value: (value, 1),
        lambda one, other: (one[0] + other[0], one[1] + other[1]),
        lambda state: state[0] / state[1],
        of_all=lambda values: (sum(values), len(values)),
    ),
    "min_over_time": _extreme(operator.lt, min),
    "max_over_time": _extreme(operator.gt, max),
    "first_over_time": Reducer(
        _TIMED_COLUMNS, tuple, min, operator.itemgetter(-1), needs_time=True
    ),
    "last_over_time": Reducer(_TIMED_COLUMNS, tuple, max, operator.itemgetter(-1), needs_time=True),
    "stdvar_over_time": _VARIANCE,
    "stddev_over_time": _VARIANCE._replace(result=lambda state: math.sqrt(_VARIANCE.result(state))),
}
