"""Reads the files of a sealed segment during one scan.

The search index and the field columns only save work. If they cannot be used, they rule out
nothing, and the segment needs a refresh.

The file may have been written with another table of formats or other parsers. Its outdated cells
then appear to be irregular, and the row groups that may have such cells have no summaries of their
fields. The columns and summaries of another version of the parser are ignored.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from copy import copy
from functools import cached_property, partial
from itertools import compress
from operator import attrgetter
from typing import Any

import numpy as np
import pyarrow as pa

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.columns.buffers import Numbers, numbers_of
from millstream_server.logs.columns.cells import IRREGULAR, Booleans
from millstream_server.logs.columns.header_sets import HeaderSets
from millstream_server.logs.columns.table import Cells, FieldTable, Floats, Integers
from millstream_server.logs.derived_fields.derived_cells import (
    has_stored_source,
    stored_sources,
    with_derived,
)
from millstream_server.logs.fields.bulk.model.raw_lines import RawLines
from millstream_server.logs.fields.bulk.nanos import line_nanos
from millstream_server.logs.fields.bulk.origins import (
    RowOrigins,
    label_fields,
    line_fields,
    with_labels,
)
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.logs.fields.loki.streams import JSON_PREFIX
from millstream_server.logs.fields.parsing.keys import SERVICE
from millstream_server.logs.parsers.matching.parser_set import NO_PARSERS, ParserSet
from millstream_server.runtime.system.cache_budget import LruCache
from millstream_server.schemas.decoding.registry import NO_SCHEMAS, Schemas
from millstream_server.sealing.columns.arrow import from_arrow, rows_with_integer, stored_names
from millstream_server.sealing.columns.cell_blocks import decode_cells
from millstream_server.sealing.columns.derived_blocks import STORED_FIELDS
from millstream_server.sealing.columns.json_labels import RowLabels
from millstream_server.sealing.columns.schema import FieldColumn
from millstream_server.sealing.columns.streams.summaries import LabelledGroups, StreamSummaries
from millstream_server.sealing.columns.summaries import CountSummaries, ValueSummaries
from millstream_server.sealing.columns.tallies.layout import TALLY_BLOCK, may_be_rare
from millstream_server.sealing.columns.tallies.reader import (
    TalliedRows,
    TallyBlock,
    possible_elements,
    rare_cells,
)
from millstream_server.sealing.format_changes.doubtful_groups import (
    EXAMINED_COLUMNS,
    ClearedValues,
    DoubtfulGroups,
)
from millstream_server.sealing.format_changes.parser_changes import file_changes, groups_by_parsers
from millstream_server.sealing.index.lookup import TextLookup
from millstream_server.sealing.index.reader import SearchIndex, UnusableIndexError
from millstream_server.sealing.parquet.derived import (
    COUNT_SUMMARIES,
    LABEL_SUMMARIES,
    STREAM_SUMMARIES,
    VALUE_SUMMARIES,
    fields_with_blocks,
    fields_with_outdated_blocks,
    has_current_parser,
    read_summaries,
    stored_columns,
)
from millstream_server.sealing.parquet.reader import SealedFile
from millstream_server.sealing.rows import schema
from millstream_server.sealing.rows.lines import unpacked_rows
from millstream_server.sealing.rows.schema import Rows
from millstream_server.search.language.erasure_query import seeks_pairs
from millstream_server.search.scan.block_cache import header_sets_bytes, table_bytes
from millstream_server.search.scan.compiled import compiled
from millstream_server.search.scan.messages import ScanFilter
from millstream_server.search.scan.sealed.filter_literals import (
    required_integers,
    requirements_of,
    text_lookup,
    widening_rules,
)
from millstream_server.search.scan.sealed.group_schemas import GroupSchemas
from millstream_server.search.scan.sealed.read_ahead import ReadAhead
from millstream_server.search.scan.source import UnreadableError
from millstream_server.storage.sealed.cached import NotCachedError
from millstream_server.storage.sealed.manifest import CorruptFileError, RangeReader, SchemaNote

# Decoded summaries take up to about this many times the memory of their bytes.
_SUMMARY_GROWTH = 12
_ENTRY_BYTES = 4096
# A refresh copies the whole file. It pays if at least this share of the row groups are doubtful.
_REFRESHED_SHARE_MIN = 0.1


class _NoSummariesError(Exception):
    """The summaries are missing or outdated."""


class SegmentCache:
    """The decoded parts of sealed segments that successive searches share. Entries are found by the
    digest of their file, so they are never stale."""

    def __init__(self) -> None:
        self.summaries: LruCache[Any] = LruCache(weight=4)
        #: Headers and field columns. They have a share of their own, so that a long scan cannot
        #: evict the summaries.
        self.small_columns: LruCache[Any] = LruCache(weight=3)


class SearchedSegment:
    """A Parquet file and its search index. The methods raise UnreadableError and OSError, or for
    an archived segment NotCachedError."""

    def __init__(
        self,
        file: SealedFile,
        index: RangeReader | None,
        cache: SegmentCache,
        parsers: ParserSet = NO_PARSERS,
        schemas: Schemas = NO_SCHEMAS,
        task: pb.ScanTask = pb.ScanTask(),  # noqa: B008 - it is only read
    ) -> None:
        self.parsers = parsers
        self._file = file
        self._summaries = cache.summaries
        self._small_columns = cache.small_columns
        self.file_id = file.id
        self.groups = file.groups
        self.groups_in = file.groups_in
        parser = file.manifest.parser
        #: False if the columns, the nanoseconds and the summaries cannot be used.
        self.has_current_parser = has_current_parser(file)
        self._changes = file_changes(parser, parsers) if self.has_current_parser else None
        self.read_ahead = ReadAhead()
        #: Why the search index could not be read, although it exists.
        self.index_error = ""
        self._index = None
        if index is not None:
            try:
                self._index = SearchIndex(index, file.id)
            except UnusableIndexError as error:
                self.index_error = str(error)
        self._is_outdated = (
            self._index is None or self._index.is_outdated or not self.has_current_parser
        )
        self.schemas = GroupSchemas(file, self._index, cache.summaries, schemas, task)

    @property
    def needs_refresh(self) -> bool:
        """True if the scan has found that a rewrite would make later ones faster."""
        return self._is_outdated or self.schemas.needs_refresh

    def read(self, groups: Sequence[int], names: Collection[str]) -> Rows:
        """Return columns of some row groups, other than the headers."""
        with self._reading(groups, names):
            return self._file.read_groups(groups, names)

    def read_pages(self, group: int, pages: Sequence[int]) -> list[bytes]:
        """Verify and return some pages of the values of a row group."""
        with self._reading([group], [schema.LINE]):
            return self._file.read_pages(group, pages)

    def headers(self, groups: Sequence[int]) -> HeaderSets:
        """Return the headers of some row groups."""

        def load() -> tuple[HeaderSets, int]:
            headers = self._file.read_header_sets(groups)
            return headers, header_sets_bytes(headers) + _ENTRY_BYTES

        with self._reading(groups, [schema.HEADERS]):
            headers: HeaderSets = self._small_columns.get((self.file_id, tuple(groups)), load)
        return headers

    def noted_rows(
        self, groups: Sequence[int], packed_of: Callable[[SchemaNote], bytes]
    ) -> Booleans | None:
        """Return one set of rows from the notes of some row groups. None stands for no row."""
        packed = {group: packed_of(self.schemas.note(group)) for group in groups}
        if not any(packed.values()):
            return None
        parts = []
        for group, own in packed.items():
            row_count = self.groups[group].row_count
            rows = unpacked_rows(own, row_count)
            parts.append(np.zeros(row_count, bool) if rows is None else rows)
        return np.concatenate(parts)

    def numbers(self, groups: Sequence[int], name: str) -> Numbers:
        """Return a record column of integers."""
        return numbers_of(self.read(groups, (name,))[name])

    def fields(
        self,
        groups: Sequence[int],
        names: Collection[str],
        as_numbers: Collection[str] = (),
        unaffected: Collection[int] = (),
    ) -> FieldTable:
        """Return the cells of those fields that have a column, as ``from_arrow`` does, and of
        the fields that the index has or that stand for labels. The ``unaffected`` row groups keep
        their stored cells."""
        if stored := self._block_cells(groups, names, unaffected):
            table = self.fields(groups, set(names).difference(stored), as_numbers, unaffected)
            return table._replace(columns={**table.columns, **stored})
        if has_stored_source(names):
            table = self.fields(groups, stored_sources(names), as_numbers, unaffected)
            return with_derived(
                table, lambda query: bool(self.may_match(ScanFilter(query), list(groups)))
            )
        if extracted := {name for name in names if name.startswith(JSON_PREFIX)}:
            rows = self._row_labels(groups)
            table = self.fields(
                groups, {*names, *rows.sources(extracted)} - extracted, (), unaffected
            )
            cells = {name: rows.cells(name, table) for name in extracted}
            return table._replace(columns={**table.columns, **cells})
        labels = label_fields(names)
        if labels:
            origins = self.origins(groups)
            by_origin = {label: origins.cells(label) for label in labels}
            # A label that all lines were pushed with needs no column.
            pushed = {label for label, cells in by_origin.items() if None not in cells.distinct}
            table = self.fields(groups, line_fields(set(names) - pushed), as_numbers, unaffected)
            return with_labels(table, labels, by_origin.__getitem__)
        columns = self.columns_for(names)
        if not columns:
            return FieldTable(sum(self.groups[group].row_count for group in groups), {})
        table = self._stored_table(groups, columns, as_numbers)
        if self._changes:
            is_outdated = self._outdated_rows(groups, unaffected)
            for column in columns:
                table = _with_irregular(table, column.field, is_outdated)
        return table

    def tallied(
        self, groups: Sequence[int], rows: Integers, unaffected: Collection[int] = ()
    ) -> list[TalliedRows]:
        """Return the stored tallies for some rows, if these are in a single row group."""
        if len(groups) > 1 or TALLY_BLOCK not in self._block_names:
            return []
        try:
            [block] = self._blocks(groups, [TALLY_BLOCK]).get(TALLY_BLOCK, [b""])
        except UnusableIndexError as error:
            self._note_unusable(error)
            return []
        if not block:
            return []
        if self._changes:
            is_outdated = self._outdated_rows(groups, unaffected)
            rows = rows[~is_outdated[rows]]

        def read_columns() -> tuple[Cells, Integers]:
            table = self._stored_table(groups, self.columns_for([SERVICE]), ())
            return table.cells(SERVICE), self.numbers(groups, schema.SORT_TIME)

        found = TallyBlock(block, self.groups[groups[0]].row_count).tallied(rows, read_columns)
        return [found] if found else []

    def may_have_elements(self, groups: Sequence[int], names: Sequence[str]) -> list[Booleans]:
        """Return for each field the rows whose stored cell may come from an array."""
        row_counts = [self.groups[group].row_count for group in groups]
        # A file with older blocks, or with none, may be from a release that marked no arrays.
        stored = self._index.cell_versions if self._index else {}
        are_marked = 0 < len(stored) == len(self._block_names)
        try:
            found = self._blocks(groups, [TALLY_BLOCK]) if stored else {}
            blocks = found.get(TALLY_BLOCK, [b""] * len(groups))
            return possible_elements(blocks, row_counts, names, are_marked=are_marked)
        except UnusableIndexError as error:
            self._note_unusable(error)
            return [np.ones(sum(row_counts), bool) for _ in names]

    def columns_for(self, names: Collection[str]) -> list[FieldColumn]:
        """Return the columns that the file has for some fields."""
        return [column for column in self._columns if column.field in names] if names else []

    def may_match(self, wanted: ScanFilter, groups: list[int]) -> list[int]:
        """Return the row groups that the summaries, the bitmaps and the ids do not rule out."""
        if self.parsers.reads_events and seeks_pairs(compiled(wanted).term):
            return groups
        found = set(self._not_ruled_out(wanted, groups))
        found -= self._without_integers(wanted, sorted(found))
        return [group for group in groups if group in found or self.schemas.is_unindexed(group)]

    def _without_integers(self, wanted: ScanFilter, groups: list[int]) -> set[int]:
        """Return the row groups of events whose columns lack a required integer. Their ids would
        pass most bitmaps, and would take long to turn into cells."""
        required = required_integers(wanted)
        groups = list(filter(self._has_events, groups)) if required else []
        lacking: set[int] = set()
        for column in self.columns_for(required if groups else ()):
            cleared = sorted(set(groups) - lacking - self._doubtful_groups())
            if column.kind == "integer" and cleared:
                lacking.update(self._lacking(cleared, column, required[column.field]))
        return lacking

    def _lacking(self, groups: list[int], column: FieldColumn, number: int) -> list[int]:
        def load() -> tuple[list[int], int]:
            arrays = self.read(groups, stored_names([column]))
            stored = pa.Table.from_arrays([*arrays.values()], [*arrays])
            starts = np.cumsum([0, *(self.groups[group].row_count for group in groups[:-1])])
            has_it = np.logical_or.reduceat(rows_with_integer(column, stored, number), starts)
            return list(compress(groups, ~has_it)), _ENTRY_BYTES

        key = self.file_id, tuple(groups), column.name, "lacking", number
        lacking: list[int] = self._small_columns.get(key, load)
        return lacking

    def _has_events(self, group: int) -> bool:
        note = self.groups[group].schemas
        return self.parsers.reads_events or bool(note and note.decoded_values)

    def _not_ruled_out(self, wanted: ScanFilter, groups: list[int]) -> list[int]:
        term = compiled(wanted).term
        if term is None or self._index is None or not groups:
            return groups
        if any(term.conditions()) and (values := self._summary(VALUE_SUMMARIES, ValueSummaries)):
            unaffected = self.unaffected(wanted)
            cleared = ClearedValues(values, list(self._doubtful_groups(unaffected)))
            summaries = LabelledGroups(cleared, partial(self.stream_summaries, unaffected))
            is_possible = term.decide(summaries).possible.tolist()
            groups = [group for group in groups if is_possible[group]]
        try:
            found: set[int] = set()
            for parsers, own in self._by_parsers(wanted, groups).items():
                found.update(text_lookup(wanted, parsers).candidates(self._index, own))
            return [group for group in groups if group in found]
        except UnusableIndexError as error:
            self._note_unusable(error)
            return groups

    def unaffected(self, wanted: ScanFilter) -> frozenset[int]:
        """Return the doubtful row groups whose outdated rows cannot match a filter. Their columns
        and summaries are valid for a search with this filter, and for no other."""
        if not (self._changes and self._changes.rules):
            return frozenset()
        required = requirements_of(wanted)
        values = self._summary(VALUE_SUMMARIES, ValueSummaries) if required else None
        return frozenset(self._doubtful.unaffected(required, values) if values else ())

    def places(self, lookup: TextLookup, groups: Sequence[int]) -> list[list[int]]:
        """Like ``TextLookup.places``. The lists are empty if the index cannot be used."""
        try:
            if self._index is not None:
                return lookup.places(self._index, groups)
        except UnusableIndexError as error:
            self._note_unusable(error)
        return [[] for _ in groups]

    def may_have_escapes(self, group: int) -> bool:
        """False if the index shows that a row group spells all its texts literally."""
        return self._index is None or self._index.has_escapes(group)

    def count_summaries(
        self, names: Collection[str] = (), unaffected: Collection[int] = ()
    ) -> CountSummaries | None:
        """Return the stored counts of all row groups, if they are usable. Their table also gets
        the labels among ``names``."""
        counts = self._summary(COUNT_SUMMARIES, CountSummaries)
        if counts is None:
            return None
        counts = copy(counts)
        if not any(map(self._has_events, range(len(self.groups)))):
            counts.table = counts.table.with_events(None)
        if doubtful := self._doubtful_groups(unaffected):
            is_doubtful = np.isin(counts.row_groups, list(doubtful))
            for field in counts.table.columns:
                counts.table = _with_irregular(counts.table, field, is_doubtful)
        labels = label_fields(names)
        if not labels:
            return counts
        table = counts.table
        if not any(group.has_headers for group in self.groups):
            counts.table = with_labels(
                table, labels, RowOrigins.of(HeaderSets.none(table.row_count)).cells
            )
        elif streams := self.stream_summaries():
            cells = partial(streams.shared_cells, counts.row_groups)
            counts.table = with_labels(table, labels, cells)
        return counts

    def stream_summaries(self, unaffected: Collection[int] = ()) -> StreamSummaries | None:
        """Return the stored streams of the row groups, if they are usable."""
        streams = self._summary(STREAM_SUMMARIES, StreamSummaries)
        if streams and self._changes:
            # The origins follow from the headers, which no user's parser reads differently.
            streams = streams.without(self._doubtful.with_table_changes)
            return streams.without_derived(self._doubtful_groups(unaffected))
        return streams

    def origins(self, groups: Sequence[int]) -> RowOrigins:
        """Return the origin of each row, from the stream summaries if possible."""
        stored = [self.groups[group] for group in groups]
        streams = self.stream_summaries() if any(group.has_headers for group in stored) else None
        if streams and (origins := streams.origins(groups)):
            return origins
        return RowOrigins.of(self.headers(groups))

    def record_nanos(self, groups: Sequence[int], nanos: Numbers) -> Numbers:
        """Return ``record_nanos`` for each row, given the stored column. The file must have the
        current parser."""
        if self._changes is None or not self._changes.table:
            return nanos  # Users' parsers do not affect them.
        outdated = np.flatnonzero(self._outdated_rows(groups))
        if not len(outdated):
            return nanos
        values = self.read(groups, [schema.LINE])[schema.LINE]
        is_event = self.noted_rows(groups, attrgetter("decoded_values"))
        parsers = ParserSet(reads_events=self.parsers.reads_events)
        lines = RawLines(values, self.headers(groups), parsers, is_event).take(outdated)
        sort_ms = self.numbers(groups, schema.SORT_TIME)
        nanos = nanos.copy()
        nanos[outdated] = line_nanos(ParsedLines(lines), sort_ms[outdated])
        return nanos

    def _row_labels(self, groups: Sequence[int]) -> RowLabels:
        """An index without label summaries needs no refresh."""
        has_them = self._index is not None and LABEL_SUMMARIES in self._index.section_versions
        sections = self._summary(LABEL_SUMMARIES, list) if has_them else None
        return RowLabels(
            [
                (sections[group] if sections else b"", self.groups[group].row_count)
                for group in groups
            ]
        )

    def _block_cells(
        self, groups: Sequence[int], names: Collection[str], unaffected: Collection[int]
    ) -> Mapping[str, Cells]:
        """Return the cells that the search index has for some fields in any of the row groups."""
        derived = sorted(STORED_FIELDS.keys() & names)
        if derived and self._index is not None:
            outdated = fields_with_outdated_blocks(self._index)
            self._is_outdated |= any(STORED_FIELDS[name].shown_name in outdated for name in derived)
        rare = set(filter(may_be_rare, names)) if TALLY_BLOCK in self._block_names else set()
        rare.difference_update(column.field for column in self.columns_for(rare))
        if not self._block_names or not (derived or rare):
            return {}
        row_counts = [self.groups[group].row_count for group in groups]

        def load() -> tuple[FieldTable, int]:
            shown_names = [STORED_FIELDS[name].shown_name for name in derived]
            blocks = self._blocks(groups, [*shown_names, TALLY_BLOCK] if rare else shown_names)
            columns = {
                name: decode_cells(blocks[shown_name], row_counts)
                for name, shown_name in zip(derived, shown_names, strict=True)
                if shown_name in blocks
            }
            if TALLY_BLOCK in blocks:
                columns |= rare_cells(blocks[TALLY_BLOCK], row_counts, rare)
            table = FieldTable(sum(row_counts), columns)
            return table, table_bytes(table) + _ENTRY_BYTES

        key = self.file_id, tuple(groups), (*derived, *sorted(rare))
        try:
            table: FieldTable = self._small_columns.get(key, load)
        except UnusableIndexError as error:
            self._note_unusable(error)
            return {}
        if self._changes and table.columns:
            is_outdated = self._outdated_rows(groups, unaffected)
            for name in table.columns:
                table = _with_irregular(table, name, is_outdated)
        return table.columns

    def _blocks(self, groups: Sequence[int], names: Sequence[str]) -> dict[str, list[bytes]]:
        """Read the blocks for those names that any of the row groups has. Raises
        UnusableIndexError."""
        index = self._index
        assert index is not None
        names = [name for name in names if name in self._block_names]
        try:
            return {name: own for name in names if any(own := index.cell_blocks(name, groups))}
        except NotCachedError:
            index.announce_cells(names, self.read_ahead.with_following(groups))
            raise

    @cached_property
    def _block_names(self) -> list[str]:
        return [] if self._index is None else fields_with_blocks(self._index)

    def _note_unusable(self, error: UnusableIndexError) -> None:
        self._is_outdated = True
        self.index_error = str(error)

    def _stored_table(
        self, groups: Sequence[int], columns: Sequence[FieldColumn], as_numbers: Collection[str]
    ) -> FieldTable:
        """Each column is cached by itself, because the panels of a dashboard combine them."""

        def load(column: FieldColumn) -> tuple[FieldTable, int]:
            arrays = self._file.read_groups(groups, stored_names([column]))
            stored = pa.Table.from_arrays([*arrays.values()], [*arrays])
            table = from_arrow([column], stored, as_numbers)
            return table, table_bytes(table) + _ENTRY_BYTES

        cells: dict[str, Cells] = {}
        numbers: dict[str, Floats] = {}
        with self._reading(groups, stored_names(columns)):
            for column in columns:
                key = self.file_id, tuple(groups), column.name, column.field in as_numbers
                table: FieldTable = self._small_columns.get(key, partial(load, column))
                cells.update(table.columns)
                numbers.update(table.numbers)
        return FieldTable(sum(self.groups[group].row_count for group in groups), cells, numbers)

    def _by_parsers(self, wanted: ScanFilter, groups: list[int]) -> dict[ParserSet, list[int]]:
        """Divide row groups by the parsers whose literals the text index must accept in them."""
        has_other_table = self._changes and self._changes.table
        rules = [] if has_other_table else widening_rules(wanted)
        if rules and groups and (values := self._summary(VALUE_SUMMARIES, ValueSummaries)):
            return groups_by_parsers(groups, rules, values, requirements_of(wanted))
        return {wanted.parsers: groups}

    def _doubtful_groups(self, unaffected: Collection[int] = ()) -> set[int]:
        doubtful = self._doubtful.numbers if self._changes else ()
        return set(doubtful).difference(unaffected)

    @cached_property
    def _doubtful(self) -> DoubtfulGroups:
        """The worker keeps them with the summaries, so it examines each row group only once."""

        def load() -> tuple[DoubtfulGroups, int]:
            assert self._changes is not None
            doubtful = DoubtfulGroups(self._changes, self._file, self._index)
            row_count = sum(self.groups[group].row_count for group in doubtful.numbers)
            return doubtful, row_count // 8 + _ENTRY_BYTES

        doubtful: DoubtfulGroups = self._summaries.get((self._file.id, self.parsers), load)
        return doubtful

    def _outdated_rows(self, groups: Sequence[int], unaffected: Collection[int] = ()) -> Booleans:
        """Return the rows whose stored cells and nanoseconds may be wrong."""
        doubtful = self._doubtful.numbers
        if any(group in doubtful for group in groups):
            self._is_outdated |= len(doubtful) >= _REFRESHED_SHARE_MIN * len(self.groups)
        affected = [group for group in groups if group not in unaffected]
        unexamined = self._doubtful.unexamined(affected)
        with self._reading(unexamined, EXAMINED_COLUMNS):
            self._file.require(unexamined, EXAMINED_COLUMNS)
            by_group = [
                self._doubtful.outdated_in(self._file, group)
                if group in affected
                else np.zeros(self.groups[group].row_count, bool)
                for group in groups
            ]
        return np.concatenate(by_group)

    @contextmanager
    def _reading(self, groups: Sequence[int], names: Collection[str]) -> Iterator[None]:
        self.read_ahead.note(groups, names)
        try:
            yield
        except NotCachedError:
            self._file.require(*self.read_ahead.widen(groups, names))
            raise
        except CorruptFileError as error:
            raise UnreadableError(str(error)) from error

    @cached_property
    def _columns(self) -> list[FieldColumn]:
        try:
            return stored_columns(self._file) if self.has_current_parser else []
        except CorruptFileError as error:
            raise UnreadableError(str(error)) from error

    def _summary[T](self, kind: str, decode: Callable[[list[bytes]], T]) -> T | None:
        def load() -> tuple[T, int]:
            sections = None if self._index is None else read_summaries(self._index, kind)
            if sections is None:
                raise _NoSummariesError
            decoded = decode(sections)
            if isinstance(decoded, StreamSummaries):
                return decoded, decoded.size_bytes
            return decoded, _SUMMARY_GROWTH * sum(map(len, sections)) + _ENTRY_BYTES

        if not self.has_current_parser:
            return None
        try:
            summaries: T = self._summaries.get((self._file.id, kind), load)
        except _NoSummariesError:
            self._is_outdated = True
            return None
        except UnusableIndexError as error:
            self._note_unusable(error)
            return None
        return summaries


def _with_irregular(table: FieldTable, field: str, rows: Booleans) -> FieldTable:
    """Make some cells of a field irregular."""
    if not rows.any():
        return table
    cells = table.columns[field]
    distinct = list(cells.distinct)
    if IRREGULAR not in distinct:
        distinct.append(IRREGULAR)
    codes = np.where(rows, distinct.index(IRREGULAR), cells.codes.astype(np.int32))
    numbers = dict(table.numbers)
    if field in numbers:
        numbers[field] = np.where(rows, np.nan, numbers[field])
    return table._replace(columns={**table.columns, field: Cells(codes, distinct)}, numbers=numbers)
