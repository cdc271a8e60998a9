"""Decides which of many lines a pipeline selects."""

import numpy as np

from millstream_server.logs.columns.cells import MatchVerdict
from millstream_server.logs.columns.text_column import TextColumn
from millstream_server.search.logql.columns.line_filters import passing_texts
from millstream_server.search.logql.columns.processed_columns import (
    LineColumns,
    accepted_values,
    processed_columns,
)
from millstream_server.search.logql.pipeline.pipeline import Pipeline


def verdict_of_line_filters(pipeline: Pipeline, texts: TextColumn) -> MatchVerdict:
    """Apply the filters of the stored text."""
    passes = np.ones(len(texts), bool)
    for stage in pipeline.line_filters:
        passes = passing_texts(stage, texts, passes)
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
