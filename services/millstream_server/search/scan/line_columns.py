"""Presents selected rows to the stages of a LogQL pipeline. No I/O."""

from millstream_server.logs.columns.text_column import TextColumn
from millstream_server.search.logql.columns.matching import verdict_of_labels
from millstream_server.search.logql.columns.processed_columns import LineColumns
from millstream_server.search.logql.columns.stored_labels import (
    rows_needing_lines,
    stored_json_labels,
)
from millstream_server.search.logql.pipeline.pipeline import Pipeline
from millstream_server.search.scan.selected_rows import SelectedRows
from millstream_server.search.terms.term import Term


def line_columns(rows: SelectedRows) -> LineColumns:
    """Return the lines of some rows."""
    return LineColumns(
        len(rows),
        rows.context.topic,
        lambda: TextColumn.decoded(rows.written_values),
        lambda field: rows.table([field]).cells(field),
        lambda: rows.lines,
        rows.stored_table if rows.block.is_sealed else None,
        None if rows.block.written is None else TextColumn.decoded(rows.values),
    )


def decide_by_stored_json(term: Term, rows: SelectedRows) -> None:
    """Narrow the verdict of a sealed block by the filters after ``| json``, for those of some
    undecided rows whose labels are stored. This reads no line."""
    if not (isinstance(term, Pipeline) and term.has_later_filters and rows.block.is_sealed):
        return
    names = stored_json_labels(term) if len(rows) else []
    if not names:
        return
    rows = rows.take(~rows_needing_lines(term, names, rows.stored_table))
    if not len(rows):
        return
    found = verdict_of_labels(term, line_columns(rows))
    certain, possible = rows.block.verdict(term)
    certain[rows.rows] = found.certain & (not term.line_filters)
    possible[rows.rows] = found.possible
