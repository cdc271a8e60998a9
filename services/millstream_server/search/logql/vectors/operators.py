"""Applies binary operators to scalars and series. No I/O.

Arithmetic follows IEEE 754 as in PromQL, so it yields infinity or NaN where Python would raise.
"""

import math
import operator
from collections.abc import Callable

from millstream_server.search.logql.errors import LogQLError
from millstream_server.search.logql.series import Labels, Matrix, format_labels
from millstream_server.search.logql.syntax.tree import BinaryOperation
from millstream_server.search.logql.vectors.aggregations import Calculation, group_of


def _divide(left: float, right: float) -> float:
    return left / right if right else left * math.copysign(math.inf, right)


def _remainder(left: float, right: float) -> float:
    return math.fmod(left, right) if right and math.isfinite(left) else math.nan


def _power(base: float, exponent: float) -> float:
    try:
        return math.pow(base, exponent)
    except OverflowError, ValueError:
        if base < 0 and exponent % 1:
            return math.nan
        return math.copysign(math.inf, base) if exponent % 2 == 1 else math.inf


_COMPARISONS: dict[str, Callable[[float, float], float]] = {
    "==": operator.eq,
    "!=": operator.ne,
    ">": operator.gt,
    ">=": operator.ge,
    "<": operator.lt,
    "<=": operator.le,
}
_OPERATORS: dict[str, Callable[[float, float], float]] = {
    "+": operator.add,
    "-": operator.sub,
    "*": operator.mul,
    "/": _divide,
    "%": _remainder,
    "^": _power,
    **_COMPARISONS,
}


def combine_scalars(node: BinaryOperation, left: float, right: float) -> float:
    """Apply an operator to two numbers. A comparison yields 0 or 1."""
    return float(_OPERATORS[node.operator](left, right))


def combine(node: BinaryOperation, left: Matrix | float, right: Matrix | float) -> Calculation:
    """Apply an operator of which at most one operand is a scalar. Raises LogQLError."""
    if isinstance(left, dict) and isinstance(right, dict):
        if node.operator == "or":
            return (yield from _union(node, left, right))
        if node.operator in ("and", "unless"):
            return (yield from _matched(node, left, right))
        left = yield from _matched(node, left, right)
        right = yield from _matched(node, right, left)
        left = yield from _by_key(node, left, unique_side="left")
        right = yield from _by_key(node, right, unique_side="right")
    vector = left if isinstance(left, dict) else right
    assert isinstance(vector, dict)
    apply = _OPERATORS[node.operator]
    result = {}
    is_filter = node.operator in _COMPARISONS and not node.returns_bool
    for labels, samples in vector.items():
        lefts, rights = (
            side[labels] if isinstance(side, dict) else dict.fromkeys(samples, side)
            for side in (left, right)
        )
        values = {at: float(apply(lefts[at], rights[at])) for at in sorted(samples)}
        if is_filter:
            values = {at: samples[at] for at, is_true in values.items() if is_true}
        if values:
            result[labels] = values
        yield len(samples)
    return result


def _key(node: BinaryOperation, labels: Labels) -> Labels:
    return labels if node.matching is None else group_of(labels, node.matching)


def _by_key(node: BinaryOperation, matrix: Matrix, unique_side: str = "") -> Calculation:
    """Merge the series with the same matching labels. Their samples are then unordered."""
    if node.matching is None:
        return matrix
    result: Matrix = {}
    for labels, samples in matrix.items():
        key = _key(node, labels)
        merged = result.setdefault(key, {})
        if unique_side and not merged.keys().isdisjoint(samples.keys()):
            raise LogQLError(
                f"several series on the {unique_side} side of {node.operator} match "
                f"{format_labels(key)}; aggregate that side, for example with sum by, or match on "
                "more labels"
            )
        merged |= samples
        yield len(samples)
    return result


def _matched(node: BinaryOperation, matrix: Matrix, others: Matrix) -> Calculation:
    """Keep the samples with a match in ``others``, or for ``or`` and ``unless`` those without."""
    wanted = node.operator not in ("or", "unless")
    keyed = yield from _by_key(node, others)
    result = {}
    for labels, samples in matrix.items():
        matches = keyed.get(_key(node, labels), {})
        kept = {at: value for at, value in samples.items() if (at in matches) == wanted}
        if kept:
            result[labels] = kept
        yield len(samples)
    return result


def _union(node: BinaryOperation, left: Matrix, right: Matrix) -> Calculation:
    result = dict(left)
    for labels, samples in (yield from _matched(node, right, left)).items():
        result[labels] = dict(sorted((left.get(labels, {}) | samples).items()))
        yield len(result[labels])
    return result
