"""Chooses the spans to show of a trace that has too many. No I/O."""

from collections.abc import Generator, Sequence
from itertools import chain, zip_longest
from operator import attrgetter

from millstream_server.search.traces.rows import SPAN, Row


def spans_to_hide(spans: Sequence[Row], count: int) -> Generator[None, None, set[Row]]:
    """Return the spans to hide, so that ``count`` remain. The slowest and the failed spans take
    turns, so that neither kind displaces the other. Each brings its ancestors."""
    parents: dict[Row, Row] = {}
    for span in spans:
        parents.update((child, span) for child in span.children if child.kind == SPAN)
        yield
    slowest = sorted(spans, key=attrgetter("cost_ns"), reverse=True)
    yield
    failed = [span for span in slowest if span.has_failed]
    hidden = set(spans)
    for wanted in chain.from_iterable(zip_longest(slowest, failed)):
        row: Row | None = wanted
        while row is not None and row in hidden:
            if len(spans) - len(hidden) == count:
                return hidden
            hidden.remove(row)
            row = parents.get(row)
        yield
    return hidden
