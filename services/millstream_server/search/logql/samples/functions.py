"""The range functions, as states that workers compute and the broker merges. No I/O."""

import math
import operator
from collections.abc import Callable
from typing import Any, NamedTuple

from millstream_server.search.logql.samples.quantiles import RankedValues
from millstream_server.search.logql.syntax.tree import RangeAggregation
from millstream_server.search.logql.syntax.units import SECOND_NS

# The number of values, their mean, and the sum of their squared deviations.
_Moments = tuple[int, float, float]
# The timestamp, the nanoseconds and the offset of a line, and its value.
_Timed = tuple[int, int, int, float]
_STATE_BYTES = 200


class Reducer(NamedTuple):
    """Reduces the values of lines to one number, in any order."""

    state_type: Any
    #: Returns the state of one line, given its value, or with ``needs_time`` its ``_Timed``.
    of: Callable[[Any], Any]
    #: Returns the state of both arguments' lines. It may change the first argument.
    merge: Callable[[Any, Any], Any]
    result: Callable[[Any], float]
    copy: Callable[[Any], Any] = lambda state: state
    size_bytes: Callable[[Any], int] = lambda _: _STATE_BYTES
    needs_time: bool = False


def reducer_for(node: RangeAggregation) -> Reducer:
    """Return the reducer of an aggregation. That of ``absent_over_time`` finds the lines."""
    seconds, share = node.range_ns / SECOND_NS, node.parameter or 0.0
    if node.function in ("rate", "bytes_rate"):
        return _SUM._replace(result=lambda total: total / seconds)
    if node.function == "quantile_over_time":
        return Reducer(
            RankedValues,
            RankedValues.of,
            RankedValues.merge,
            result=lambda values: values.quantile(share),
            copy=lambda values: RankedValues().merge(values),
            size_bytes=RankedValues.size_bytes,
        )
    return _REDUCERS[node.function]


def is_additive(node: RangeAggregation) -> bool:
    """True if the sum of some series equals the result for all their lines together."""
    return reducer_for(node).merge is _SUM.merge


def _merged_moments(one: _Moments, other: _Moments) -> _Moments:
    """Chan's formula, which stays precise for large values that differ little."""
    count, distance = one[0] + other[0], other[1] - one[1]
    shift = distance * other[0] / count
    return count, one[1] + shift, one[2] + other[2] + distance * shift * one[0]


def _extreme(is_better: Callable[[float, float], bool]) -> Reducer:
    return _SUM._replace(
        merge=lambda one, other: other if is_better(other, one) or math.isnan(one) else one
    )


_SUM = Reducer(float, float, operator.add, float)
_VARIANCE = Reducer(
    _Moments,
    lambda value: (1, value, 0.0 if math.isfinite(value) else math.nan),
    _merged_moments,
    lambda moments: moments[2] / moments[0],
)
_REDUCERS = {
    "count_over_time": _SUM,
    "bytes_over_time": _SUM,
    "absent_over_time": _SUM,
    "sum_over_time": _SUM,
    "avg_over_time": Reducer(
        tuple[float, int],
        lambda value: (value, 1),
        lambda one, other: (one[0] + other[0], one[1] + other[1]),
        lambda state: state[0] / state[1],
    ),
    "min_over_time": _extreme(operator.lt),
    "max_over_time": _extreme(operator.gt),
    "first_over_time": Reducer(_Timed, tuple, min, operator.itemgetter(-1), needs_time=True),
    "last_over_time": Reducer(_Timed, tuple, max, operator.itemgetter(-1), needs_time=True),
    "stdvar_over_time": _VARIANCE,
    "stddev_over_time": _VARIANCE._replace(result=lambda state: math.sqrt(_VARIANCE.result(state))),
}
