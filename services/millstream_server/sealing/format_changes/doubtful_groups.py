"""Keeps track of the row groups of one file that may have outdated rows.

A row group is *doubtful* if neither the text index nor its summaries rule out all changes of the
table and of the parsers. Searches cannot use its summaries. Its lines are *examined* when its
columns are first needed. If no row turns out to be outdated, the row group is cleared, and its
summaries are valid again.

The examination for a *broad* change, which has no word that the text index can look up, parses
every line and takes about three times as long as an unsealed count. It is therefore postponed, and
all rows count as outdated until the row group has been needed often. Meanwhile, a search parses
only the rows that its other filters leave, and a refresh derives the columns again directly.

Words of fewer than six characters rule out no row group. An archived file is never refreshed, so
each new worker examines its doubtful row groups again.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from functools import cache, lru_cache
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from millstream_server.logs.columns.cells import Booleans, CellReadings, MatchVerdict
from millstream_server.logs.fields.bulk.model.raw_lines import RawLines
from millstream_server.logs.fields.spelling.requirements import Requirements
from millstream_server.logs.parsers.definitions.rule import ParserRule
from millstream_server.logs.parsers.matching.conditions import required_texts
from millstream_server.sealing.columns.summaries import ValueSummaries
from millstream_server.sealing.format_changes.changes import TableChange, Word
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

    def events(self) -> MatchVerdict:
        """Return the verdict that any row group may have events."""
        return self.undecided()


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
            and not self._is_postponed(group)
        ]

    def outdated_in(self, file: SealedFile, group: int) -> Booleans:
        """Return the rows of a row group that may be outdated. Raises the errors of reading the
        file."""
        row_count = file.groups[group].row_count
        if self._is_postponed(group):
            self._use_counts[group] += 1
            return np.ones(row_count, bool)
        if self.unexamined([group]):
            changes = self._changes[group]
            lines = _lines_in(file, group).with_parsers(changes.recorded)
            is_outdated = outdated_rows(changes.table, lines)
            if changes.rules:
                is_outdated |= affected_rows(changes.rules, lines)
            if is_outdated.any():
                self._outdated[group] = np.packbits(is_outdated)
            else:
                del self._changes[group]
        if group not in self._outdated:
            return np.zeros(row_count, bool)
        return np.unpackbits(self._outdated[group], count=row_count).view(bool)

    def _is_postponed(self, group: int) -> bool:
        """True if all rows of a row group count as outdated for now."""
        if group not in self._changes:
            return False
        uses_max = _USES_BEFORE_EXAMINATION + group % _USES_BEFORE_EXAMINATION
        return self._use_counts[group] < uses_max and any(
            map(_is_broad, self._changes[group].table)
        )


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
    is_parsed = np.zeros(group_count, bool)
    rules: dict[int, list[RuleChange]] = defaultdict(list)
    if changes.rules or changes.recorded:
        sections = read_summaries(index, VALUE_SUMMARIES)
        if sections is None:
            return dict.fromkeys(range(group_count), changes)
        values = ValueSummaries(sections)
        is_parsed = parsed_groups(values)
        for change in changes.rules:
            for group in _possible_groups(change, values, index):
                rules[group].append(change)
    table = _possible_table_changes(changes.table, index, is_parsed) if changes.table else {}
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
    changes: Sequence[TableChange], index: SearchIndex, is_parsed: Booleans
) -> dict[int, Sequence[TableChange]]:
    """The starts of a row group that ``is_parsed`` lack the layers that its parsers replaced."""
    group_count = len(is_parsed)
    starts = StartSummaries(read_summaries(index, START_SUMMARIES) or [b""] * group_count)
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
