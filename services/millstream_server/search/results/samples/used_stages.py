"""Decides which stages and which errors matter to a range aggregation. No I/O.

A line with the label ``__error__`` makes a metric query fail, because its sample may be wrong. As
in Loki, a query can count such lines if it asks for them, by filtering or grouping on that label.

Each function receives the grouping of the scans, and the labels that enclosing clauses name.
"""

from collections.abc import Iterable, Iterator, Sequence

from millstream_server.search.logql.pipeline.formats import templates_of
from millstream_server.search.logql.pipeline.label_filters import acceptor_for
from millstream_server.search.logql.pipeline.processed import ERROR, ERROR_DETAILS
from millstream_server.search.logql.pipeline.stages import (
    may_change,
    may_fail,
    names_read,
    reads_text,
)
from millstream_server.search.logql.syntax import tree
from millstream_server.search.results.samples.functions import measures_bytes


def used_stages(
    node: tree.RangeAggregation, grouping: tree.Grouping, outer_names: Iterable[str]
) -> tuple[tree.Stage, ...]:
    """Return the stages without each ``line_format`` and ``decolorize`` whose result is unused.
    Grafana's histogram, for example, has all stages of the log query, but only counts lines."""
    is_text_used = measures_bytes(node)
    later_names = _grouped_names(grouping, outer_names)
    if node.unwrap:
        later_names.update(*map(names_read, node.unwrap.filters))
    used: list[tree.Stage] = []
    for stage in reversed(node.query.stages):
        computes = not all(template.only_inserts_labels for template in templates_of(stage))
        is_error_used = computes and not later_names.isdisjoint((ERROR, ERROR_DETAILS))
        only_changes_text = isinstance(stage, tree.LineFormat | tree.Decolorize)
        if is_text_used or is_error_used or not only_changes_text:
            used.append(stage)
            is_text_used |= reads_text(stage)
            later_names |= names_read(stage)
    return tuple(reversed(used))


def fails_on_error(
    node: tree.RangeAggregation, grouping: tree.Grouping, outer_names: Sequence[str]
) -> bool:
    """True if a line can have an error for which the query has not asked."""
    if ERROR in _grouped_names(grouping, outer_names):
        return False
    if node.unwrap:
        return _may_leave_error(node.unwrap.filters, may_have_error=True)
    return _may_leave_error(used_stages(node, grouping, outer_names), may_have_error=False)


def _grouped_names(grouping: tree.Grouping, outer_names: Iterable[str]) -> set[str]:
    return set(outer_names) - set(grouping.names) if grouping.without else set(grouping.names)


def _may_leave_error(stages: Iterable[tree.Stage], *, may_have_error: bool) -> bool:
    """True if a line can end with an error that no filter on ``__error__`` has accepted."""
    has_only_errors = False
    for stage in _without_conjunctions(stages):
        if isinstance(stage, tree.Matcher) and stage.name == ERROR:
            may_have_error = False
            has_only_errors |= not acceptor_for(stage)("")
        elif isinstance(stage, tree.Junction) and ERROR in names_read(stage):
            may_have_error = may_fail(stage) and not has_only_errors
        elif isinstance(stage, tree.Drop) and may_change(stage, ERROR, is_present=False):
            may_have_error &= ERROR not in stage.labels
            has_only_errors = False
        else:  # A line keeps its first error.
            may_have_error |= may_fail(stage) and not has_only_errors
    return may_have_error


def _without_conjunctions(stages: Iterable[tree.Stage]) -> Iterator[tree.Stage]:
    """Yield the stages, with ``a and b`` as two stages."""
    for stage in stages:
        if isinstance(stage, tree.Junction) and stage.operator == "and":
            yield from _without_conjunctions(stage.filters)
        else:
            yield stage
