"""Aggregates across series, separately at each step. No I/O."""

import math
from collections import defaultdict
from collections.abc import Callable, Generator
from itertools import filterfalse

from millstream_server.search.logql.series import Labels, Matrix
from millstream_server.search.logql.syntax.tree import Grouping, VectorAggregation

#: Returns a matrix. Meanwhile it yields the number of samples that it has just processed, so that
#: the caller can let the event loop run.
Calculation = Generator[int, None, Matrix]

ONE_GROUP = Grouping(())


def _mean(values: list[float]) -> float:
    return sum(values) / len(values)


def _variance(values: list[float]) -> float:
    mean = _mean(values)
    return _mean([(value - mean) * (value - mean) for value in values])


_REDUCERS: dict[str, Callable[[list[float]], float]] = {
    "sum": sum,
    "avg": _mean,
    "min": lambda values: min(filterfalse(math.isnan, values), default=math.nan),
    "max": lambda values: max(filterfalse(math.isnan, values), default=math.nan),
    "count": lambda values: float(len(values)),
    "stdvar": _variance,
    "stddev": lambda values: math.sqrt(_variance(values)),
}


def group_of(labels: Labels, grouping: Grouping) -> Labels:
    """Return the labels that a grouping keeps."""
    return tuple(pair for pair in labels if (pair[0] in grouping.names) != grouping.without)


def aggregate(node: VectorAggregation, matrix: Matrix) -> Calculation:
    """Apply a function to each group of series."""
    if node.function in ("sort", "sort_desc"):
        return _by_last_value(matrix, descending=node.function == "sort_desc")
    groups: dict[Labels, Matrix] = defaultdict(dict)
    for labels in sorted(matrix):
        groups[group_of(labels, node.grouping or ONE_GROUP)][labels] = matrix[labels]
        yield len(labels)
    result: Matrix = {}
    for group in sorted(groups):
        if node.parameter is None:
            result |= yield from _reduced(group, groups[group], _REDUCERS[node.function])
        else:
            descending = node.function == "topk"
            result |= yield from _first(node.parameter, groups[group], descending=descending)
    return result


def _reduced(group: Labels, members: Matrix, reduce: Callable[[list[float]], float]) -> Calculation:
    if len(members) == 1 and reduce is sum:  # The scans have usually summed already.
        return dict(zip([group], members.values(), strict=True))
    steps = defaultdict(list)
    for samples in members.values():
        for time_ns, value in samples.items():
            steps[time_ns].append(value)
        yield len(samples)
    reduced = {}
    for time_ns in sorted(steps):
        reduced[time_ns] = reduce(steps[time_ns])
        yield len(steps.pop(time_ns))
    return {group: reduced}


def _first(count: int, members: Matrix, *, descending: bool) -> Calculation:
    """Keep the first samples of each step. Among equal values, the earlier series wins."""
    series = list(members.items())
    steps = defaultdict(list)
    for index, (_, samples) in enumerate(series):
        for time_ns in samples:
            steps[time_ns].append(index)
        yield len(samples)
    kept: Matrix = {}
    for time_ns in sorted(steps):
        ranks = [(_rank(series[at][1][time_ns], descending), at) for at in steps.pop(time_ns)]
        for _, index in sorted(ranks)[:count]:
            labels, samples = series[index]
            kept.setdefault(labels, {})[time_ns] = samples[time_ns]
        yield len(ranks)
    return kept


def _by_last_value(matrix: Matrix, *, descending: bool) -> Matrix:
    ranks = [
        (_rank(next(reversed(samples.values())), descending), labels)
        for labels, samples in matrix.items()
    ]
    return {labels: matrix[labels] for _, labels in sorted(ranks)}


def _rank(value: float, descending: bool) -> tuple[bool, float]:
    """Return a sort key that puts NaN last in both directions."""
    return (True, 0) if math.isnan(value) else (False, -value if descending else value)
