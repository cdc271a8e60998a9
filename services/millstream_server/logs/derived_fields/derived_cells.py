"""The cells of derived fields in many lines.

An extraction runs as one call of RE2 on the messages, and one more for each depth of the texts
around those that did not match. A route or a duration is computed once for each distinct value. If
a sealed segment stores no routes, its column for ``path`` may supply them.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence, Set
from itertools import product, repeat
from operator import attrgetter

import numpy as np
import pyarrow as pa

from millstream_server.logs.columns import buffers
from millstream_server.logs.columns.cells import IRREGULAR, Booleans, Cell, CellReadings, as_cell
from millstream_server.logs.columns.lists import (
    Objects,
    are_texts,
    booleans_of,
    identical_to,
    lengths_of,
    objects_of,
)
from millstream_server.logs.columns.table import Cells, FieldTable, Integers, group_rows
from millstream_server.logs.columns.text_column import TextColumn
from millstream_server.logs.columns.texts import visible_texts
from millstream_server.logs.derived_fields.extractions import Extraction
from millstream_server.logs.derived_fields.fields import (
    DerivedField,
    DurationField,
    ExtractedField,
    OwnLevelField,
    PrefixedField,
    RequestField,
    RouteField,
    ServerField,
    SizeField,
    TraceField,
    WrittenField,
    derived_field,
    written_texts,
)
from millstream_server.logs.derived_fields.routes import PATH
from millstream_server.logs.fields.bulk.messages import RowTexts
from millstream_server.logs.fields.bulk.names import LineNames
from millstream_server.logs.fields.bulk.own_levels import own_levels
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines, has_cells
from millstream_server.logs.fields.extraction.locations import Role, Source
from millstream_server.logs.fields.extraction.names import EXCEPTION
from millstream_server.logs.fields.own_values.levels import usual_name
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.own_values.values import LineValues
from millstream_server.logs.fields.parsing.keys import MESSAGE

_PLAIN_ROUTE = RouteField(())
# Finds the lines whose `path` may be a parameter of a URL. The search index needs six characters
# without a question mark.
_PATH_PARAMETER_QUERY = '"path=/" OR "path=http" OR "path=ws"'
# Each source costs a pass over all lines. With more, the lines are read one by one.
_SOURCES_MAX = 64


def table_of(lines: ParsedLines, names: Sequence[str]) -> FieldTable:
    """Like ``ParsedLines.table``, but the names may also be those of derived fields."""
    table = lines.table([name for name in names if not derived_field(name)])
    derivation = _Derivation(lines)
    derived = {each.name: derivation.cells(each) for each in map(derived_field, names) if each}
    return table._replace(columns={**table.columns, **derived})


def has_stored_source(names: Collection[str]) -> bool:
    """True if one of these fields can be derived from a stored column."""
    return _PLAIN_ROUTE.name in names


def stored_sources(names: Collection[str]) -> set[str]:
    """Return the stored fields that supply these fields."""
    return {PATH if name == _PLAIN_ROUTE.name else name for name in names}


def with_derived(stored: FieldTable, may_match: Callable[[str], bool]) -> FieldTable:
    """Add the routes to a table of ``stored_sources``. A line without a path there is irregular,
    because another field may have its route. ``may_match`` tries a query on the index."""
    if PATH not in stored.columns or may_match(_PATH_PARAMETER_QUERY):
        return stored
    paths = stored.columns[PATH]
    routes = _converted(_PLAIN_ROUTE, PATH, paths.distinct)
    routes[identical_to(routes, None)] = IRREGULAR
    codes, distinct = Cells.of(routes.tolist())
    cells = Cells(codes[paths.codes], distinct)
    return stored._replace(columns={**stored.columns, _PLAIN_ROUTE.name: cells})


class _Derivation:
    """The fields of one extraction share its matches."""

    def __init__(self, lines: ParsedLines) -> None:
        self._lines = lines
        self._found: dict[Extraction, dict[str, Objects]] = {}
        self._routes: dict[str, Objects] = {}

    def cells(self, field: DerivedField) -> Cells:
        """Return the cells of a field. Their values may have any length."""
        if isinstance(field, ExtractedField):
            return self._extracted(field)
        if isinstance(field, RouteField):
            self._routes[field.name] = self._first_in(field, field.sources, self._all_rows())
            return Cells.of(self._routes[field.name].tolist())
        if isinstance(field, DurationField):
            return Cells.of(self._durations(field).tolist())
        if isinstance(field, TraceField):
            return Cells.of(self._first_in(field, field.sources, self._all_rows()).tolist())
        if isinstance(field, OwnLevelField):
            return own_levels(self._lines)
        if isinstance(field, PrefixedField):
            return self._prefixed(field)
        assert not isinstance(field, SizeField), "a block has the sizes of its lines"
        return self._pattern()

    def _prefixed(self, field: PrefixedField) -> Cells:
        name = field.source.name
        if isinstance(field, WrittenField) and (name in (MESSAGE, EXCEPTION) or has_cells(name)):
            codes, distinct = self._lines.written_column(name).reduced(_written_cell)
            has_namesake = self._lines.column(field.namesake.name).exists(with_mentions=True)
            return Cells(np.where(has_namesake, len(distinct), codes), [*distinct, IRREGULAR])
        return Cells(np.zeros(len(self._lines), np.intp), [IRREGULAR])

    def _extracted(self, field: ExtractedField) -> Cells:
        values = self._no_values()
        for extraction in field.extractions:
            if extraction not in self._found:
                self._found[extraction] = self._matches(extraction, self._all_rows())
            found = self._found[extraction][field.shown_name]
            values = np.where(identical_to(values, None), found, values)
        values[self._lines.layers.is_unsure] = IRREGULAR
        codes, distinct = Cells.of(values.tolist())
        return Cells(codes, list(map(_level_cell, distinct)) if field.is_level else distinct)

    def _matches(self, extraction: Extraction, wanted: Integers) -> dict[str, Objects]:
        """Return ``Extraction.fields_in`` of the wanted rows, as a column for each field."""
        columns = {name: self._no_values() for name in extraction.names}
        is_open = np.zeros(len(self._lines), bool)
        is_open[wanted] = ~self._lines.layers.is_unsure[wanted]
        for rows, texts in self._open_texts(is_open):
            try:
                found = buffers.kernels().extract_regex(_array_of(texts), extraction.expression)
            except pa.ArrowInvalid:  # Arrow has its own version of RE2.
                return dict.fromkeys(columns, np.full(len(self._lines), IRREGULAR, object))
            matched = rows[buffers.flags_of(found.is_valid())]
            is_open[matched] = False
            found = found.drop_null()
            for group, name in extraction.groups if len(matched) else ():
                values = objects_of(TextColumn.decoded(found.field(group)).texts(), len(matched))
                has_value = booleans_of(values)
                columns[name][matched[has_value]] = values[has_value]
        return columns

    def _open_texts(self, is_open: Booleans) -> Iterator[RowTexts]:
        """Yield the texts in the order in which an extraction tries them. The caller removes the
        lines that match from ``is_open``."""
        for place in reversed(self._lines.messages.depths):
            if is_open[place.rows].any():
                yield place.only(is_open[place.rows])
        is_object = is_open.copy()
        is_object[self._lines.messages.depths[0].rows] = False
        rows = np.flatnonzero(is_object)
        if len(rows):
            whole = TextColumn.decoded(buffers.taken(self._lines.written.raw.values, rows)).texts()
            yield RowTexts(rows, visible_texts(objects_of(whole, len(rows)))[0])

    def _durations(self, field: DurationField) -> Objects:
        names = LineNames(self._lines, bool, with_prefixes=True)
        sources = field.sources_among([*names.counts, *names.prefixed])
        if len(sources.own) + len(sources.parts) > _SOURCES_MAX:
            return np.full(len(self._lines), IRREGULAR, object)
        values = self._first_in(field, sources.own, self._all_rows())
        self._add_durations_in_text(field, values)
        if sources.parts:
            rows = np.flatnonzero(identical_to(values, None))
            parts = self._first_in(field, sources.parts, rows)
            rows = rows[~identical_to(parts[rows], None)]
            wholes = self._first_in(field, sources.in_any_unit, rows)[rows]
            alone = rows[identical_to(wholes, None)]
            values[alone] = parts[alone]
            values[rows[identical_to(wholes, IRREGULAR)]] = IRREGULAR
        return values

    def _add_durations_in_text(self, field: DurationField, values: Objects) -> None:
        rows = np.flatnonzero(identical_to(values, None))
        routes = self._routes.get(field.route.name)
        if routes is None:
            routes = self._first_in(field.route, field.route.sources, rows)
        rows = rows[~identical_to(routes[rows], None)]
        values[rows[self._lines.layers.is_unsure[rows]]] = IRREGULAR
        for unit, source in field.text_sources.items():
            open_rows = rows[identical_to(values[rows], None)]
            if not len(open_rows):
                break
            texts = self._matches(source.extractions[0], open_rows)[unit]
            codes, distinct = Cells.of(texts[open_rows].tolist())
            values[open_rows] = _converted(field, unit, distinct)[codes]
        values[rows[are_texts(values[rows]) & ~are_texts(routes[rows])]] = IRREGULAR

    def _first_in(
        self, field: RequestField, sources: Mapping[str, LineField], rows: Integers
    ) -> Objects:
        """Return a column in which some rows have the value of the first source that gives one."""
        values = self._no_values()
        for tier, (name, source) in product(field.tiers, sources.items()):
            if not len(rows):
                break
            cells = self._source_cells(source, tier)
            if cells is None:
                continue
            indexes, examples = group_rows(len(rows), [cells.codes[rows]])
            found = _converted(field, name, cells.at(rows[examples]))
            values[rows] = found[indexes]
            rows = rows[identical_to(found, None)[indexes]]
        return values

    def _source_cells(self, source: LineField, tier: Set[Source]) -> Cells | None:
        """Return None if all lines lack the source, as they do for most sources."""
        if isinstance(source, ExtractedField):
            return self._extracted(source)
        column = self._lines.column(source.name)
        if not column.locations and not column.is_unread.any():
            return None
        codes, distinct = column.counted_cells
        is_ignored = column.rows_with(
            column.where(lambda location, role: role is Role.OWN and location.source not in tier)
        )
        for marker in source.markers if isinstance(source, ServerField) else ():
            is_marked = self._lines.column(marker.name).exists(with_mentions=False)
            is_ignored |= ~is_marked & ~column.is_unread
        return Cells(np.where(is_ignored, len(distinct), codes), [*distinct, None])

    def _pattern(self) -> Cells:
        # Loading the log patterns would delay the first search of every worker.
        from millstream_server.logs.patterns.bulk.line_signatures import signatures_of

        signatures = signatures_of(self._lines)
        codes, texts = Cells.of(list(map(attrgetter("text"), signatures.distinct)))
        return Cells(codes[signatures.codes], texts)

    def _all_rows(self) -> Integers:
        return np.arange(len(self._lines))

    def _no_values(self) -> Objects:
        return np.full(len(self._lines), None, object)


def _converted(field: RequestField, source: str, cells: Sequence[Cell]) -> Objects:
    """Return the value that each cell of a source gives. An irregular cell stays irregular."""
    own = [cell.value if type(cell) is CellReadings else cell for cell in cells]
    values = objects_of(own, len(own))
    is_text = are_texts(own)
    texts = values[is_text].tolist()
    values[is_text] = objects_of(field.values_in(source, texts), len(texts))
    return values


def _written_cell(values: LineValues) -> Cell:
    texts = written_texts(values)
    return IRREGULAR if len(texts) > 1 else next(iter(texts), None)


def _level_cell(cell: Cell) -> Cell:
    return as_cell(CellReadings(usual_name(cell), (cell,), True)) if isinstance(cell, str) else cell


def _array_of(texts: Objects) -> pa.Array:
    joined = "".join(texts.tolist())
    if joined.isascii():
        bounds = np.append(0, lengths_of(texts.tolist()).cumsum())
        strings = buffers.Strings(bounds, memoryview(joined.encode()), None)
        return buffers.string_array(strings).view(pa.string())
    encoded = list(map(str.encode, texts, repeat("utf-8"), repeat("replace")))
    return buffers.binary_array(encoded).view(pa.string())
