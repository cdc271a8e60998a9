"""Chooses the values under which lines count, among the members that have a field's names.

A line usually has a field in one place, and then that is its value. If it has several, such as the
times of Docker and of the program, it counts under their distinct values. But if one member may
override another, the parser decides, in bulk if it can. The order of precedence between aliases,
layers and headers thus remains in the parser.

For example, take the field ``time``. ``{"ts": 1}`` and ``{"ts": 1, "time": 1}`` count under 1,
whereas the parser decides that ``{"ts": 1, "time": 2}`` counts under 2.
"""

from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator, Sequence
from functools import partial
from itertools import chain
from types import NoneType

import numpy as np

from millstream_server.logs.columns.cells import IRREGULAR, Mask, as_readings
from millstream_server.logs.columns.lists import identical_to, lengths_of, mask_of
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.fields.bulk.members.entries import numbered
from millstream_server.logs.fields.bulk.parsed_lines import has_cells
from millstream_server.logs.fields.core_fields import EXCEPTION
from millstream_server.logs.fields.layers import MESSAGE
from millstream_server.logs.fields.levels import LEVEL
from millstream_server.logs.fields.line_field import HOST, LineField
from millstream_server.logs.fields.places import ZERO_IDS
from millstream_server.logs.formats.headers import SOURCE_HEADERS
from millstream_server.logs.formats.level_names import LEVELS, rank_of
from millstream_server.logs.formats.stack_traces import STACK_KEY
from millstream_server.search.results.fields.tallying.headers import PREFIXED_HEADERS
from millstream_server.search.results.fields.tallying.members import (
    HEADERS,
    PAIRS,
    READINGS,
    Member,
    Part,
    as_objects,
)
from millstream_server.search.results.fields.tallying.records import KEY, DecodedRecords
from millstream_server.search.results.fields.tallying.spellings import identities
from millstream_server.search.terms.values import digest

# The values that the parser has chosen. Their types are inferred from their texts.
_DECIDED = Part("decided")
_ENVELOPE = (HEADERS, PREFIXED_HEADERS, KEY)
_OUTSIDE_LAYERS = (*_ENVELOPE, PAIRS, READINGS)
# Up to this many lines are asked faster one by one than all cells of a field are extracted.
_ASKED_LINES_MAX = 16


class ShownValues:
    """The values under which some records count for one field."""

    def __init__(self, records: DecodedRecords, field: LineField, members: list[Member]) -> None:
        """``members`` are those with the field's names. Of several with the same value in one row,
        the first one counts."""
        self._records = records
        self._field = field
        #: Together, these have each distinct value of each row once.
        self.members: list[Member] = []
        #: The rows in which the field exists.
        self.exists: Mask = np.zeros(len(records), bool)
        if field.name == LEVEL.name:
            self.members += self._decided(np.ones(len(records), bool))
            return
        if _is_sole_place(field, members):
            self._take(members)
            return
        members = _without_overridden(len(records), field, members)
        counts = _value_counts(len(records), members)
        needs_parser = self._needs_parser(members)
        has_other_message = self._other_messages(members, counts) & ~needs_parser
        is_plain = (counts == 1) & ~needs_parser & ~has_other_message
        self._take(_in_rows(members, is_plain))
        has_several = (counts > 1) & ~needs_parser & ~has_other_message
        if has_several.any():
            needs_parser |= self._take_distinct(_in_rows(members, has_several))
        decided = [*self._decided(needs_parser), *self._messages(has_other_message)]
        if decided:
            candidates = _in_rows(members, needs_parser | has_other_message)
            self.members += _suppliers(candidates, decided)

    def _needs_parser(self, members: list[Member]) -> Mask:
        """Return the rows whose values do not follow from their members or their message."""
        records = self._records
        name = self._field.name
        rows = np.zeros(len(records), bool)
        for member in members:
            if self._field.is_level or member.name == STACK_KEY != name:
                rows[member.rows] = True
            elif member.part is READINGS:
                rows[member.rows] |= (records.has_objects | records.is_unsure)[member.rows]
        return rows | records.messages.needs_parser if name in (MESSAGE, EXCEPTION.name) else rows

    def _other_messages(self, members: list[Member], counts: Integers) -> Mask:
        """For the field ``message``, return the rows whose message is not their only member."""
        if self._field.name != MESSAGE:
            return np.zeros(len(counts), bool)
        messages = self._records.messages
        rows = messages.is_present.copy()
        for member in members:
            if member.kind is str:
                is_equal = as_objects(member.texts()) == messages.texts[member.rows]
                rows[member.rows[is_equal & (counts[member.rows] == 1)]] = False
        return rows

    def _messages(self, is_wanted: Mask) -> Iterator[Member]:
        rows = np.flatnonzero(is_wanted)
        if len(rows):
            self.exists[rows] = True
            yield Member(_DECIDED, MESSAGE, rows, self._records.messages.texts[rows].tolist())

    def _take(self, members: list[Member]) -> None:
        self.members += members
        self._note_existence(members)

    def _note_existence(self, members: list[Member]) -> None:
        zeros = ZERO_IDS.get(self._field.name)
        for member in members:
            rows = member.rows
            if zeros and zeros in member.values:
                rows = rows[as_objects(member.texts()) != zeros]
            if member.kind is not NoneType:
                self.exists[rows] = True

    def _take_distinct(self, members: list[Member]) -> Mask:
        """Take the distinct values of rows with several. Returns the rows that need the parser."""
        row_count = len(self._records)
        values = _RowTexts(members)
        is_first = values.first_occurrences()
        rows = values.rows[is_first]
        may_override = _may_override(row_count, self._field, members)
        # In an unsure line, a colour code may hide a name from the parser.
        may_override |= self._records.is_unsure
        for pairs in (member for member in members if member.part is PAIRS):
            may_override[pairs.rows] |= self._records.quotes_request[pairs.rows]
        needs_parser = (np.bincount(rows, minlength=row_count) > 1) & may_override
        # Of two spellings of one value, the parser's order decides which one is shown.
        value_codes, distinct = numbered(identities(values.texts), len(values.texts))
        if len(distinct) < len(values.texts):
            keys = np.sort(rows * len(distinct) + value_codes[values.codes[is_first]])
            needs_parser[keys[1:][np.diff(keys) == 0] // len(distinct)] = True
        self.members += values.only(is_first & ~needs_parser[values.rows])
        self._note_existence(_in_rows(members, ~needs_parser))
        return needs_parser

    def _decided(self, is_wanted: Mask) -> Iterator[Member]:
        """Yield the parser's values for some rows, and note in which of them the field exists."""
        field = self._field
        rows = np.flatnonzero(is_wanted)
        if len(rows) > _ASKED_LINES_MAX and has_cells(field.name):
            cells = self._records.cells(field.name)
            used, codes = np.unique(cells.codes[rows], return_inverse=True)
            distinct = list(map(cells.distinct.__getitem__, used.tolist()))
            readings = [as_readings(None if cell is IRREGULAR else cell) for cell in distinct]
            texts = [cell.value for cell in readings]
            exists = [cell.exists or self._is_level(cell.value) for cell in readings]
            has_text = ~identical_to(texts, None)
            self.exists[rows] = (mask_of(exists) & has_text)[codes]
            if has_text.any():
                yield Member(_DECIDED, field.name, rows, texts, codes=codes).only(has_text[codes])
            rows = rows[identical_to(distinct, IRREGULAR)[codes]]
        answers = list(map(self._ask, rows.tolist()))
        values = list(chain.from_iterable(answers))
        if values:
            yield Member(_DECIDED, field.name, rows.repeat(lengths_of(answers)), values)

    def _is_level(self, text: str | None) -> bool:
        """True for a known level, which a line may have without naming it."""
        return self._field.is_level and rank_of(text or "") is not None

    def _ask(self, row: int) -> list[str]:
        field = self._field
        line = self._records.line(row)
        rank = field.read(line).rank if field.is_level else None
        texts = field.read(line).own_texts if rank is None else [LEVELS[rank][0].upper()]
        if len(texts) > 1:
            texts = list({digest(text): text for text in texts}.values())
        is_doubtful = {"null", ZERO_IDS.get(field.name)}.issuperset(texts)
        self.exists[row] = bool(texts) and (
            not is_doubtful or field.read(line).exists(with_mentions=True)
        )
        return texts


class _RowTexts:
    """The values of several members, one after another. Each array has an element for each."""

    def __init__(self, members: Sequence[Member]) -> None:
        self._members = members
        self.rows: Integers = np.concatenate([member.rows for member in members])
        texts = chain.from_iterable(member.texts() for member in members)
        self.codes, self.texts = numbered(texts, len(self.rows))
        #: Equal for equal texts in the same row.
        self.keys = self.rows * len(self.texts) + self.codes

    def first_occurrences(self) -> Mask:
        is_first = np.zeros(len(self.keys), bool)
        is_first[np.unique(self.keys, return_index=True)[1]] = True
        return is_first

    def only(self, is_kept: Mask) -> list[Member]:
        ends = np.cumsum([len(member.rows) for member in self._members])
        masks = zip(self._members, np.split(is_kept, ends[:-1]), strict=True)
        return [member.only(mask) for member, mask in masks if mask.any()]


def _suppliers(candidates: list[Member], decided: list[Member]) -> list[Member]:
    """Replace each decided value with the first candidate that has it, which has the right type."""
    if not candidates:
        return decided
    values = _RowTexts([*candidates, *decided])
    decided_keys = values.keys[sum(len(member.rows) for member in candidates) :]
    return values.only(values.first_occurrences() & np.isin(values.keys, decided_keys))


def _is_sole_place(field: LineField, members: list[Member]) -> bool:
    """True for the most usual field: one member that has at most one value in each row."""
    if len(members) != 1 or field.is_level or field.name in (MESSAGE, EXCEPTION.name):
        return False
    [member] = members
    return member.part is not READINGS and bool((member.rows[1:] > member.rows[:-1]).all())


def _without_overridden(row_count: int, field: LineField, members: list[Member]) -> list[Member]:
    """Omit the values that the parser ignores whenever their line has certain others."""
    if len(members) < 2:
        return members
    in_line = np.zeros(row_count, bool)
    in_json = np.zeros(row_count, bool)
    in_logfmt = np.zeros(row_count, bool)
    for member in members:
        if member.part not in (*_ENVELOPE, READINGS) and member.name != STACK_KEY:
            in_line[member.rows] = True
            in_json[member.rows] |= member.part.has_types and member.kind is not NoneType
            in_logfmt[member.rows] |= member.part.is_logfmt
    overriding = {READINGS: in_line, PAIRS: in_logfmt}
    if field.name in SOURCE_HEADERS:
        overriding[HEADERS] = in_json
    kept = [
        member.only(~overriding[member.part][member.rows]) if member.part in overriding else member
        for member in members
    ]
    return [member for member in kept if len(member.rows)]


def _value_counts(row_count: int, members: list[Member]) -> Integers:
    rows = np.concatenate([np.zeros(0, np.intp), *(member.rows for member in members)])
    return np.bincount(rows, minlength=row_count)


def _may_override(row_count: int, field: LineField, members: list[Member]) -> Mask:
    """Return the rows in which the parser may ignore a member because of another one."""

    def rows_with(chosen: Iterable[Member]) -> Mask:
        rows = np.zeros(row_count, bool)
        for member in chosen:
            rows[member.rows] = True
        return rows

    layers = [member for member in members if member.part not in _OUTSIDE_LAYERS]
    # A message is not always parsed if the object around it has the field.
    rows = rows_with(member for member in layers if member.part.is_own_object)
    rows &= rows_with(member for member in layers if not member.part.is_own_object)
    yielding = (member for member in members if _yields_to_layers(field, member))
    rows |= rows_with(yielding) & rows_with(layers)
    readings = rows_with(member for member in members if member.part is READINGS)
    rows |= readings & rows_with(member for member in members if member.part is not READINGS)
    if field.name == HOST:  # The sender of a syslog message overrides its pairs.
        rows |= rows_with(each for each in members if each.part is PAIRS or each.part.is_logfmt)
    # Within a part, a name overrides its aliases.
    by_place: dict[Hashable, dict[str, list[Member]]] = defaultdict(partial(defaultdict, list))
    for member in members:
        by_place[member.part.place][member.name].append(member)
    for by_name in by_place.values():
        rows |= np.sum(list(map(rows_with, by_name.values())), axis=0) > 1
    return rows


def _yields_to_layers(field: LineField, member: Member) -> bool:
    """True for a header that counts only if no layer has a value for the field."""
    is_header = member.part in (HEADERS, PREFIXED_HEADERS)
    return is_header and (field.name in SOURCE_HEADERS or member.name != field.name)


def _in_rows(members: list[Member], is_wanted: Mask) -> list[Member]:
    kept = (member.only(is_wanted[member.rows]) for member in members)
    return [member for member in kept if len(member.rows)]
