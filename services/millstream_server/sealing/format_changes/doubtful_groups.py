"""Keeps track of the row groups of one file that may have outdated rows.

A row group is *doubtful* if neither the text index nor its summaries rule out all changes of the
table and of the parsers. Searches cannot use its summaries. Its lines are *examined* when its
columns are first needed. If no row turns out to be outdated, the row group is cleared, and its
summaries are valid again.

The examination for a *broad* change, which has no word that the text index can look up, parses
every line and takes about three times as long as an unsealed count. It is therefore postponed, and
all rows count as outdated until the row group has been needed often. Meanwhile, a search parses
only the rows that its other filters leave, and a refresh derives the columns again directly.

In a file of an earlier parser version, every row group begins as doubtful for every field, because
the index cannot find signs as short as a no-break space or the ``?`` of ``?level=``. Each field is
examined and cleared separately.

Words of fewer than six characters rule out no row group, and the files of release 0.4.0 have no
start summaries. An archived file is never refreshed, so each new worker examines its doubtful row
groups again.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from functools import cache, lru_cache
from itertools import filterfalse, product
from typing import NamedTuple

import numpy as np
import pyarrow as pa
from numpy.typing import NDArray

from millstream_server.logs.columns.cells import Booleans, CellReadings, MatchVerdict
from millstream_server.logs.fields.bulk.model.raw_lines import RawLines
from millstream_server.logs.fields.corrections.steps import has_corrections
from millstream_server.logs.fields.spelling.requirements import Requirements
from millstream_server.logs.parsers.definitions.rule import ParserRule
from millstream_server.logs.parsers.matching.conditions import required_texts
from millstream_server.logs.parsers.matching.parser_set import ParserSet
from millstream_server.sealing.columns.arrow import from_arrow, stored_names
from millstream_server.sealing.columns.schema import FieldColumn
from millstream_server.sealing.columns.summaries import ValueSummaries
from millstream_server.sealing.format_changes.changes import TableChange, Word
from millstream_server.sealing.format_changes.corrected_cells import (
    corrected_cells,
    corrected_times,
)
from millstream_server.sealing.format_changes.outdated_rows import outdated_rows
from millstream_server.sealing.format_changes.parser_changes import (
    FileChanges,
    RuleChange,
    affected_groups,
    affected_rows,
    listed_groups,
    parsed_groups,
)
from millstream_server.sealing.format_changes.starts import StartSummaries
from millstream_server.sealing.index.lookup import TextLookup
from millstream_server.sealing.index.reader import SearchIndex, UnusableIndexError
from millstream_server.sealing.index.windows import WINDOW_BYTES
from millstream_server.sealing.parquet.derived import (
    START_SUMMARIES,
    VALUE_SUMMARIES,
    read_summaries,
)
from millstream_server.sealing.parquet.reader import SealedFile
from millstream_server.sealing.rows import schema
from millstream_server.sealing.rows.lines import decoded_values

#: The columns that an examination reads.
EXAMINED_COLUMNS = (schema.LINE, schema.HEADERS)
# A row group is used between once and twice this often before a postponed examination, so that no
# single search pays for the whole file. One search uses a row group several times.
_USES_BEFORE_EXAMINATION = 12

_Columns = Sequence[FieldColumn | None]


class ClearedValues(NamedTuple):
    """A ``CellTable`` of value summaries that decides nothing about doubtful row groups."""

    values: ValueSummaries
    doubtful: list[int]

    def test(self, field: str, accepts: Callable[[CellReadings], bool]) -> MatchVerdict:
        """Return the row groups in which all cells are accepted, and those in which any may be."""
        certain, possible = self.values.test(field, accepts)
        is_doubtful = np.zeros(len(possible), bool)
        is_doubtful[self.doubtful] = True
        return MatchVerdict(certain & ~is_doubtful, possible | is_doubtful)

    def undecided(self) -> MatchVerdict:
        """Return the verdict that any row group may match."""
        return self.values.undecided()


class DoubtfulGroups:
    """The doubtful row groups of one file. This object holds neither the file nor its index."""

    def __init__(self, changes: FileChanges, file: SealedFile, index: SearchIndex | None) -> None:
        """Raises NotCachedError for an archived index."""
        self.file_changes = changes
        # The changes that may apply to each doubtful row group.
        self._changes = dict.fromkeys(range(len(file.groups)), changes)
        # For each examined doubtful row group, a bit for each row.
        self._outdated: dict[int, NDArray[np.uint8]] = {}
        self._use_counts: Counter[int] = Counter()
        if index is not None:
            with suppress(UnusableIndexError):  # Then it rules out nothing.
                self._changes = _possible_changes(changes, index, file)
        # Neither formats nor parsers apply to decoded values.
        for number in [*self._changes]:
            is_event = decoded_values(file.groups[number])
            if is_event is not None and is_event.all():
                del self._changes[number]

    @property
    def numbers(self) -> Collection[int]:
        """The row groups that have not been cleared."""
        return self._changes.keys()

    @property
    def with_table_changes(self) -> Collection[int]:
        """The doubtful row groups to which more than a change of the parsers may apply."""
        return {group for group, changes in self._changes.items() if changes.table}

    def unaffected(self, required: Requirements, values: ValueSummaries) -> list[int]:
        """Return the doubtful row groups in which no outdated row has some literals. A filter that
        requires them rejects such a row with any parser."""
        affected = cache(lambda change: affected_groups(change, values, required))
        return [
            group
            for group, changes in self._changes.items()
            if not changes.table and not any(affected(change)[group] for change in changes.rules)
        ]

    def unexamined(self, groups: Sequence[int]) -> list[int]:
        """Return those of some row groups for which ``outdated_in`` reads the file."""
        return [
            group
            for group in groups
            if group in self._changes
            and group not in self._outdated
            and not self.is_postponed(group)
        ]

    def outdated_in(self, file: SealedFile, group: int, lines: RawLines | None = None) -> Booleans:
        """Return the rows of a row group that may be outdated. Its ``lines`` save a read. Raises
        the errors of reading the file."""
        row_count = file.groups[group].row_count
        if self.is_postponed(group):
            self._use_counts[group] += 1
            return np.ones(row_count, bool)
        if self.unexamined([group]):
            changes = self._changes[group]
            lines = (lines or _lines_in(file, group)).with_parsers(changes.recorded)
            is_outdated = outdated_rows(changes.table, lines)
            if changes.rules:
                is_outdated |= affected_rows(changes.rules, lines)
            if is_outdated.any():
                self._outdated[group] = np.packbits(is_outdated)
            else:
                del self._changes[group]
        return _unpacked(self._outdated.get(group), row_count)

    def is_postponed(self, group: int) -> bool:
        """True if all rows of a row group count as outdated for now."""
        if group not in self._changes:
            return False
        uses_max = _USES_BEFORE_EXAMINATION + group % _USES_BEFORE_EXAMINATION
        return self._use_counts[group] < uses_max and any(
            map(_is_broad, self._changes[group].table)
        )


class DoubtfulColumns:
    """The doubtful row groups for each column of one file. None stands for the nanoseconds."""

    def __init__(self, groups: DoubtfulGroups, file: SealedFile, parsers: ParserSet) -> None:
        self.groups = groups
        self._parsers = parsers
        self._group_count = len(file.groups)
        self._version = file.manifest.parser.version
        self._is_corrected = has_corrections(self._version)
        # The outdated rows of each examined row group and column, or None if there are none.
        self._outdated: dict[tuple[int, FieldColumn | None], NDArray[np.uint8] | None] = {}

    def numbers(self, columns: _Columns) -> Collection[int]:
        """Return the row groups that have not been cleared for all of some columns."""
        if not self._is_corrected:
            return self.groups.numbers
        keys = product(range(self._group_count), columns)
        return {group for group, column in keys if not self._is_cleared(group, column)}

    def unexamined(self, groups: Sequence[int], columns: _Columns) -> list[int]:
        """Return those of some row groups for which ``outdated_in`` reads the file."""
        if not self._is_corrected:
            return self.groups.unexamined(groups)
        due = filterfalse(self.groups.is_postponed, groups)
        return [group for group in due if self._unexamined_columns(group, columns)]

    def outdated_in(self, file: SealedFile, group: int, columns: _Columns) -> list[Booleans]:
        """Return the outdated rows of each column. Raises the errors of reading the file."""
        if not self._is_corrected or self.groups.is_postponed(group):
            return [self.groups.outdated_in(file, group)] * len(columns)
        if unexamined := self._unexamined_columns(group, columns):
            for column, rows in self._examine(file, group, unexamined):
                self._outdated[group, column] = np.packbits(rows) if rows.any() else None
        row_count = file.groups[group].row_count
        return [_unpacked(self._outdated[group, column], row_count) for column in columns]

    def _is_cleared(self, group: int, column: FieldColumn | None) -> bool:
        return (group, column) in self._outdated and self._outdated[group, column] is None

    def _unexamined_columns(self, group: int, columns: _Columns) -> _Columns:
        return [column for column in columns if (group, column) not in self._outdated]

    def _examine(
        self, file: SealedFile, group: int, columns: _Columns
    ) -> Iterator[tuple[FieldColumn | None, Booleans]]:
        lines = _lines_in(file, group).with_parsers(self._parsers)
        is_changed = self.groups.outdated_in(file, group, lines)
        if None in columns:
            yield None, is_changed | corrected_times(lines, self._version)
        if fields := [column for column in columns if column]:
            arrays = file.read(group, stored_names(fields))
            stored = from_arrow(fields, pa.Table.from_arrays([*arrays.values()], [*arrays]))
            _, rules, recorded = self.groups.file_changes
            if rules:  # The summaries that have ruled out a rule may be outdated themselves.
                is_changed = is_changed | affected_rows(rules, lines)
            outdated = corrected_cells(stored, lines, is_changed, self._version, recorded)
            yield from ((column, outdated[column.field]) for column in fields)


def _unpacked(bits: NDArray[np.uint8] | None, row_count: int) -> Booleans:
    if bits is None:
        return np.zeros(row_count, bool)
    return np.unpackbits(bits, count=row_count).view(bool)


def _is_broad(change: TableChange) -> bool:
    return bool(change.patterns) and all(len(word.text) < WINDOW_BYTES for word in change.words)


def _lines_in(file: SealedFile, group: int) -> RawLines:
    values = file.read(group, [schema.LINE])[schema.LINE]
    is_event = decoded_values(file.groups[group])
    return RawLines(values, file.read_header_sets([group]), is_event=is_event)


def _possible_changes(
    changes: FileChanges, index: SearchIndex, file: SealedFile
) -> dict[int, FileChanges]:
    group_count = len(file.groups)
    version = file.manifest.parser.version
    is_parsed = np.zeros(group_count, bool)
    rules: dict[int, list[RuleChange]] = defaultdict(list)
    if changes.rules or changes.recorded:
        sections = read_summaries(index, VALUE_SUMMARIES, version)
        if sections is None:
            return dict.fromkeys(range(group_count), changes)
        values = ValueSummaries(sections)
        is_parsed = parsed_groups(values)
        for change in changes.rules:
            for group in _possible_groups(change, values, index):
                rules[group].append(change)
    table = (
        _possible_table_changes(changes.table, index, version, is_parsed) if changes.table else {}
    )
    return {
        group: FileChanges(table.get(group, ()), rules.get(group, ()), changes.recorded)
        for group in sorted({*table, *rules})
    }


def _possible_groups(change: RuleChange, values: ValueSummaries, index: SearchIndex) -> list[int]:
    """A lookup may download much of an archived index, and cannot rule out a row group whose
    summary lists the rule's values."""
    is_affected = affected_groups(change, values)
    is_listed = listed_groups(change.rule, values)
    unsure = np.flatnonzero(is_affected & ~is_listed).tolist()
    found = _rule_lookup(change.rule).candidates(index, unsure) if unsure else []
    return [*np.flatnonzero(is_affected & is_listed).tolist(), *found]


def _possible_table_changes(
    changes: Sequence[TableChange], index: SearchIndex, version: int, is_parsed: Booleans
) -> dict[int, Sequence[TableChange]]:
    """The starts of a row group that ``is_parsed`` lack the layers that its parsers replaced."""
    group_count = len(is_parsed)
    starts = StartSummaries(read_summaries(index, START_SUMMARIES, version) or [b""] * group_count)
    # A new field of a text format also changes where the parser looks for it in some lines with
    # colour codes, although they do not have that format.
    has_escapes = np.array(list(map(index.has_escapes, range(group_count))), bool)
    is_unsure = np.where(starts.is_known, starts.has_unsure_lines, has_escapes)
    possible: dict[int, list[TableChange]] = defaultdict(list)
    for change in changes:
        groups = list(range(group_count))
        if change.patterns:
            groups = np.flatnonzero(starts.may_match(change.patterns) | is_parsed).tolist()
        found = set(_lookup(change.words).candidates(index, groups))
        if change.patterns:
            found.update(np.flatnonzero(is_unsure).tolist())
        for group in found:
            possible[group].append(change)
    return dict(possible)


@lru_cache(maxsize=256)
def _lookup(words: tuple[Word, ...]) -> TextLookup:
    return TextLookup([word.text] for word in words)


@lru_cache(maxsize=256)
def _rule_lookup(rule: ParserRule) -> TextLookup:
    return TextLookup([required_texts(rule)])
