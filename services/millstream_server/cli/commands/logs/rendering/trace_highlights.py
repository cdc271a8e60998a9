"""Selects the rows of a long trace that a reader must not miss. No I/O."""

from collections.abc import Iterator, Sequence

from millstream import TraceRow

_FAILURES_MAX = 5


def highlights(rows: Sequence[TraceRow]) -> Iterator[tuple[str, int]]:
    """Yield a label and the index of the slowest step, and of the first distinct failures."""
    for index, row in enumerate(rows):
        if row.is_slowest:
            yield "Slowest", index
    distinct: dict[tuple[str, str], int] = {}
    for index in _innermost_failures(rows):
        distinct.setdefault((rows[index].service, rows[index].text), index)
    for index in list(distinct.values())[:_FAILURES_MAX]:
        yield "Failed", index


def _innermost_failures(rows: Sequence[TraceRow]) -> Iterator[int]:
    """Yield the failed spans without a failed descendant, because a failure spreads upwards."""
    candidate = None
    for index, row in enumerate(rows):
        if candidate is not None and row.depth <= rows[candidate].depth:
            yield candidate
            candidate = None
        if row.has_failed:
            candidate = index
    if candidate is not None:
        yield candidate
