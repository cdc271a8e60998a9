"""Finds in bulk the rows that version 0.5.0 may have read differently, so that the usual lines of a
policy need not be examined one by one."""

from collections.abc import Callable, Iterable, Iterator
from functools import reduce
from itertools import chain

import numpy as np

from millstream_server.logs.columns.cells import Booleans, CellReadings, as_cell
from millstream_server.logs.columns.table import Cells, FieldTable
from millstream_server.logs.columns.texts import matching
from millstream_server.logs.derived_fields.fields import DerivedField, DurationField, RouteField
from millstream_server.logs.derived_fields.routes import PATH, ROUTE_SOURCES
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines, has_cells
from millstream_server.logs.fields.corrections.correction import any_spelling
from millstream_server.logs.fields.corrections.steps import corrections_since
from millstream_server.logs.fields.extraction.locations import Source
from millstream_server.logs.fields.extraction.names import TOPIC
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.parsing.keys import MESSAGE
from millstream_server.logs.fields.parsing.numbers import number_in
from millstream_server.logs.formats.level_names import LEVELS
from millstream_server.policies.rewriting.version_0_5.values import has_new_alias
from millstream_server.search.scan.selected_rows import HANDFUL, SelectedRows
from millstream_server.search.terms.field_term import FieldTerm
from millstream_server.search.terms.in_group import InGroup
from millstream_server.search.terms.levels import ComparesLevel
from millstream_server.search.terms.operators import AllOf, AnyOf, Not
from millstream_server.search.terms.term import Term

# The parser version of release 0.5.0.
_PARSER_VERSION = 1
# Parsers now know these levels, and a known level can change which text is the message.
_TRUNCATED_LEVEL = r"(?i:warnin?|criti(?:ca?)?)\b"
_ROUTE_KEYS = "|".join(name.rpartition(".")[2] for name in ROUTE_SOURCES)
# A pair, or a member of quoted JSON, could give a route even if it was only a mention.
_ROUTE_IN_TEXT = rf"(?:{_ROUTE_KEYS})[=\\]"


def candidates_for_term(term: Term, rows: SelectedRows) -> Booleans:
    """Return the rows for which any part of a condition may have had another result."""
    return _with_other_layers(rows, (_for_part(part, rows) for part in _parts_of(term)))


def candidates_for_fields(fields: Iterable[LineField], rows: SelectedRows) -> Booleans:
    """Return the rows in which any of some fields may have had another value."""
    return _with_other_layers(rows, (_for_field(field.name, rows.lines) for field in fields))


def _with_other_layers(rows: SelectedRows, candidates: Iterable[Booleans]) -> Booleans:
    """Add the lines whose layers or texts may have been different."""
    parsers = rows.context.parsers
    if len(rows) <= HANDFUL or any(rule.writes_json for rule in parsers.compiled):
        return np.ones(len(rows), bool)
    corrections = corrections_since(_PARSER_VERSION, MESSAGE, parsers)
    corrected = any_spelling(each for each in corrections if not each.is_for_headers)
    spelling = f"{corrected}|{_TRUNCATED_LEVEL}"
    return reduce(np.logical_or, candidates, matching(rows.values, spelling))


def _parts_of(term: Term) -> Iterator[Term]:
    if isinstance(term, Not):
        yield from _parts_of(term.term)
    elif isinstance(term, AllOf | AnyOf):
        for part in term.terms:
            yield from _parts_of(part)
    else:
        yield term


def _for_part(term: Term, rows: SelectedRows) -> Booleans:
    if not isinstance(term, FieldTerm):
        return np.zeros(len(rows), bool)
    field = term.field
    if isinstance(field, RouteField):
        return _for_field(PATH, rows.lines) | matching(rows.values, _ROUTE_IN_TEXT)
    if isinstance(field, DerivedField) or field.name in (MESSAGE, TOPIC):
        return np.full(len(rows), isinstance(term, InGroup) or isinstance(field, DurationField))
    if not has_cells(field.name):
        return np.ones(len(rows), bool)
    if isinstance(term, ComparesLevel):
        return _for_level(term, rows.lines)
    is_candidate = _for_field(field.name, rows.lines)
    column = rows.lines.column(field.name)
    is_candidate |= column.rows_with(
        column.where(lambda location, _: has_new_alias(field, location))
    )
    if isinstance(term, InGroup):  # The text "2.10" was counted under 2.1.
        cells = column.cells
        is_candidate |= cells.test(lambda cell: number_in(cell.value or "") is not None).possible
    return is_candidate


def _for_field(name: str, lines: ParsedLines) -> Booleans:
    """Precedence does not matter in a line with only one text, unless a new format implies it."""
    column = lines.column(name)
    is_candidate = column.cells.test(lambda cell: isinstance(as_cell(cell), CellReadings)).possible
    is_candidate |= column.rows_with(
        column.where(lambda location, role: role is None or location.source is Source.PARAMETER)
    )
    for group in chain.from_iterable(lines.layers.depths):
        implied = getattr(group.members, "implied", None)
        if implied is not None and name in implied.keys:
            is_candidate[group.rows] = True
    return is_candidate | lines.layers.is_unsure


def _for_level(term: ComparesLevel, lines: ParsedLines) -> Booleans:
    """The result is certain if the term accepts none of a line's levels, or if it accepts all and a
    layer names one of them."""
    name = term.field.name
    levels = Cells.of([names[0] for names in LEVELS])
    accepts = term.decide(FieldTable(len(LEVELS), {name: levels})).certain
    column = lines.column(name)

    def having(test: Callable[[Source, int], bool]) -> Booleans:
        return column.rows_with(
            column.where(
                lambda location, _: (
                    location.rank is not None and test(location.source, location.rank)
                )
            )
        )

    is_named = having(lambda source, _: source is Source.LAYER)
    has_accepted = having(lambda _, rank: accepts[rank])
    has_rejected = having(lambda _, rank: not accepts[rank])
    return column.is_unread | (has_accepted & (has_rejected | ~is_named))
