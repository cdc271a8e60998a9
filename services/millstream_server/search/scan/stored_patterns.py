"""Decides the filter ``@pattern=`` by the patterns that sealing has stored. No I/O."""

import numpy as np

from millstream_server.logs.columns.table import Cells
from millstream_server.logs.derived_fields.fields import PATTERN
from millstream_server.search.scan.messages import ScanFilter
from millstream_server.search.scan.record_block import fields_named_by
from millstream_server.search.scan.selected_rows import SelectedRows
from millstream_server.search.terms.operators import AllOf, AnyOf, Not
from millstream_server.search.terms.templates import PATTERN_CELLS, HasTemplate
from millstream_server.search.terms.term import Term

# The term also matches a line's own field of that name, which the text index usually rules out.
_OWN_FIELD = ScanFilter(f'"{PATTERN}"')


def decide_by_stored_patterns(term: Term, rows: SelectedRows) -> None:
    """Narrow the verdict of a sealed block for some undecided rows. This reads no line."""
    if not (len(rows) and rows.block.is_sealed and _has_template(term)):
        return
    table = rows.stored_table([*fields_named_by(term), PATTERN_CELLS])
    if PATTERN_CELLS not in table.columns:
        return
    if PATTERN not in rows.context.parsers.field_names and not rows.block.may_match(_OWN_FIELD):
        absent = Cells(np.zeros(len(rows), np.uint8), [None])
        table = table._replace(columns={**table.columns, PATTERN: absent})
    certain, possible = rows.block.verdict(term)
    certain[rows.rows], possible[rows.rows] = term.decide(table)


def _has_template(term: Term) -> bool:
    if isinstance(term, AllOf | AnyOf):
        return any(map(_has_template, term.terms))
    return _has_template(term.term) if isinstance(term, Not) else isinstance(term, HasTemplate)
