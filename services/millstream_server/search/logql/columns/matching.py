"""Decides which of many lines a pipeline selects."""

import numpy as np

from millstream_server.logs.columns.cells import Mask, MatchVerdict
from millstream_server.logs.columns.text_column import TextColumn
from millstream_server.logs.columns.text_tests import TextPattern, TextTest, escaped
from millstream_server.search.logql.columns.processed_columns import (
    LineColumns,
    accepted_values,
    processed_columns,
)
from millstream_server.search.logql.pipeline.pipeline import Pipeline
from millstream_server.search.logql.pipeline.stages import text_filter_for
from millstream_server.search.logql.syntax import tree


def verdict_of_line_filters(pipeline: Pipeline, texts: TextColumn) -> MatchVerdict:
    """Apply the filters of the stored text."""
    passes = np.ones(len(texts), bool)
    for stage in pipeline.line_filters:
        passes[passes] = _passing(stage, texts.only(passes))
    is_complete = not pipeline.matchers and not pipeline.has_later_filters
    return MatchVerdict(passes & is_complete, passes)


def verdict_of_labels(pipeline: Pipeline, lines: LineColumns) -> MatchVerdict:
    """Apply the selector and the stages to lines that have passed ``line_filters``."""
    certain = np.ones(lines.count, bool)
    possible = certain.copy()
    for matcher in pipeline.matchers:
        values, is_unsure = lines.label(matcher.name, or_metadata=False)
        is_accepted = accepted_values(matcher, values)
        certain &= is_accepted & ~is_unsure
        possible &= is_accepted | is_unsure
    if not pipeline.has_later_filters or not possible.any():
        return MatchVerdict(certain, possible)
    columns = processed_columns(pipeline, lines, among=possible)
    if columns is None:
        return MatchVerdict(np.zeros(lines.count, bool), possible)
    certain &= columns.is_kept & ~columns.is_unsure
    return MatchVerdict(certain, possible & (columns.is_kept | columns.is_unsure))


def _passing(stage: tree.LineFilter, texts: TextColumn) -> Mask:
    is_literal = stage.operator in ("|=", "!=")
    found = np.zeros(len(texts), bool)
    for value in stage.values:
        accepts = text_filter_for(tree.LineFilter("|=" if is_literal else "|~", (value,)))
        test = TextTest(accepts, TextPattern(escaped(value) if is_literal else value))
        found[~found] = texts.only(~found).accepted_by(test)
    return ~found if stage.operator.startswith("!") else found
