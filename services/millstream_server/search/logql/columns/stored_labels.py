"""Decides when the cells of a sealed segment can replace its lines for ``| json``."""

from collections.abc import Callable, Collection, Iterable, Sequence
from itertools import takewhile

from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.table import FieldTable
from millstream_server.logs.fields.loki.streams import (
    JSON_OBJECT_FIELD,
    TOPIC,
    json_field,
    label_field,
)
from millstream_server.search.logql.columns.processed_columns import labels_read, runs_on_columns
from millstream_server.search.logql.pipeline.pipeline import Pipeline
from millstream_server.search.logql.pipeline.stages import reads_text
from millstream_server.search.logql.syntax import tree
from millstream_server.search.terms.term import Term


def stored_json_labels(pipeline: Pipeline, reads: Iterable[str] = ()) -> list[str]:
    """Return the labels that the stages and the caller read, if the stages need the stored text
    only for ``| json`` without parameters. Otherwise, the result is empty."""
    on_stored = takewhile(lambda stage: not isinstance(stage, tree.LineFormat), pipeline.stages)
    readers = list(filter(reads_text, on_stored))
    if not readers or any(stage != tree.Json() for stage in readers):
        return []
    names = labels_read(pipeline, reads)
    if not runs_on_columns(pipeline, names) or any(map(pipeline.fields_for, names)):
        return []
    return [name for name in names if name != TOPIC]


def rows_needing_lines(
    pipeline: Term, names: Sequence[str], read_stored: Callable[[Collection[str]], FieldTable]
) -> Booleans:
    """Return the rows that may match, but whose cells do not show all ``stored_json_labels``, or
    the labels of the selector. This reads all their columns at once."""
    tested = [condition.field.name for condition in pipeline.conditions()]
    stored = [label_field(name, or_metadata=True) for name in names]
    extracted = list(map(json_field, names))
    table = read_stored({JSON_OBJECT_FIELD, *tested, *stored, *extracted})
    found = table.cells(JSON_OBJECT_FIELD).irregular()
    for field in (*tested, *stored):
        found |= table.cells(field).irregular()
    for own, parsed in zip(stored, extracted, strict=True):
        found |= table.cells(own).missing() & table.cells(parsed).irregular()
    return found & pipeline.decide(table).possible
