"""Determines the values under which records count, for every field at once.

A line usually has a field in one place, and then that is its value. Otherwise the parser decides,
so the rules for aliases, wrappers and headers remain in the parser alone.
"""

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Iterator, Sequence
from functools import lru_cache
from itertools import chain, repeat
from types import NoneType
from typing import Any

from millstream_server.logs.line.fields import SOURCE_HEADERS, ZERO_IDS, LineField, as_text
from millstream_server.logs.line.formats.json_object import JsonNumber
from millstream_server.logs.line.formats.stack_traces import STACK_KEY
from millstream_server.logs.line.formats.table import ALIASES
from millstream_server.logs.line.layers import BYTES_KEY, MESSAGE
from millstream_server.logs.line.levels import (
    CODED_LEVELS,
    DEFAULT_LEVEL_KEYS,
    LEVEL,
    LEVELS,
    line_rank,
    rank_of,
    usual_name,
)
from millstream_server.search.language.numbers import number_in
from millstream_server.search.language.values import digest
from millstream_server.search.results.fields.tallying.members import Member, is_constant
from millstream_server.search.results.fields.tallying.records import HEADERS, DecodedRecords

_EXCEPTION = "exception"
_STANDARD_NAMES = {alias: name for name, aliases in ALIASES.items() for alias in aliases}
_TYPES = {str: "string", int: "number", JsonNumber: "number", bool: "boolean", NoneType: "null"}
_field = lru_cache(maxsize=1024)(LineField)


class FoundField:
    """The values of one field in some records."""

    def __init__(self, records: DecodedRecords, name: str) -> None:
        self._records = records
        self._field = field = _field(name)
        # The combined values, and the row of each.
        self._values: list[str] = []
        self._rows: list[int] = []
        #: Together, these have each distinct value of each row once.
        self.columns: list[Sequence[Any]] = [self._values]
        #: The number of rows in which the field exists.
        self.lines = 0
        self.types: Counter[str] = Counter()
        #: The field only repeats another field.
        self.is_duplicate = False
        self._has_asked = False
        members = self._members(field.names)
        if name in SOURCE_HEADERS:
            members = _without_replaced_headers(name, members)
        inputs = [*members, *self._level_inputs()] if name == LEVEL.name else members
        special = self._special_rows(inputs)
        places = {(member.part.place, member.path) for member in inputs}
        is_simple = not special and len(places) <= 1
        if is_simple and name == LEVEL.name and (levels := _known_levels(inputs)):
            self.columns += ([level] * count for level, count in levels.items())
            self.lines = self.types["string"] = levels.total()
        elif field.is_level or not is_simple:
            self._combine(inputs, special)
            self._count_shown_types(members)
        else:
            for member in members:
                self._take(member)

    def repeats(self, aliases: list[Member]) -> bool:
        """True if the members of an alias have no values but those of this field."""
        if not self._has_asked:
            return True
        shown = defaultdict(set)
        for row, text in zip(self._rows, self._values, strict=True):
            shown[row].add(text)
        return all(
            value is None or self._is_among(as_text(value), shown[row])
            for alias in aliases
            for row, value in zip(alias.rows, alias.values, strict=True)
        )

    def _is_among(self, text: str, shown: set[str]) -> bool:
        if self._field.name == _EXCEPTION:  # OTLP's exception is built around the stack trace.
            return text in shown or any(text.strip() in trace for trace in shown)
        return text in shown or (self._field.is_level and usual_name(text) in shown)

    def _members(self, names: Iterable[str]) -> list[Member]:
        return [member for name in names for member in self._records.members.get(name, ())]

    def _level_inputs(self) -> Iterator[Member]:
        """Yield the members that give a line a level without naming it."""
        yield from self._members(CODED_LEVELS.keys() - {LEVEL.name})
        names = [
            name for name in self._records.members if name.partition(".")[0] in DEFAULT_LEVEL_KEYS
        ]
        for member in self._members(names):
            is_text = member.kind is str
            yield member._replace(values=list(map(bool, member.values))) if is_text else member

    def _special_rows(self, members: list[Member]) -> set[int]:
        """Return the rows whose values do not follow from their members."""
        records = self._records
        name = self._field.name
        rows: set[int] = set()
        for member in members:
            if member.within or member.part.is_uncertain or member.name == STACK_KEY != name:
                rows.update(member.rows)
        if name in (MESSAGE, LEVEL.name):
            rows |= records.parsed
        elif name == _EXCEPTION:
            for row in records.parsed:
                text = records.line(row).free_text
                if "\n" in text or "\\" in text or BYTES_KEY in text:
                    rows.add(row)
        return rows

    def _take(self, member: Member) -> None:
        self.columns.append(member.values)
        if member.kind is not NoneType:
            zeros = ZERO_IDS.get(self._field.name)
            self.lines += len(member.rows) - (member.values.count(zeros) if zeros else 0)
        self._count_types(member, member.values)

    def _combine(self, members: list[Member], special: set[int]) -> None:
        """Decide once for all plain lines that have the same values in the same places."""
        places: dict[Hashable, dict[int, Any]] = defaultdict(dict)
        for member in members:
            values = zip(member.rows, member.values, strict=True)
            places[member.part.place, member.path, member.kind].update(values)
        others = list(set().union(*places.values()) - special)
        columns = [map(place.get, others, repeat(...)) for place in places.values()]
        groups = defaultdict(list)
        for row, inputs in zip(others, zip(*columns, strict=True), strict=True):
            groups[inputs].append(row)
        absent = {..., None, ZERO_IDS.get(self._field.name)}
        for inputs, rows in groups.items():
            texts = {as_text(value) for value in inputs if value is not ...}
            if len(texts) == 1 and not self._field.is_level:
                self._add(rows, texts, exists=not absent.issuperset(inputs))
            elif self._records.parsed.isdisjoint(rows):
                self._ask(rows)
            else:
                special.update(rows)
        for row in special:
            self._ask([row])

    def _ask(self, rows: list[int]) -> None:
        """Add the parser's result for the first of some rows to all of them."""
        field = self._field
        line = self._records.line(rows[0])
        self._has_asked = True
        if field.is_level and (rank := line_rank(line, field)[0]) is not None:
            self._add(rows, [LEVELS[rank][0].upper()], exists=True)
        elif texts := field.shown_texts(line):
            if len(texts) > 1:
                texts = list({digest(text): text for text in texts}.values())
            is_doubtful = {"null", ZERO_IDS.get(field.name)}.issuperset(texts)
            self._add(rows, texts, exists=not is_doubtful or field.exists(line))

    def _add(self, rows: list[int], texts: Iterable[str], *, exists: bool) -> None:
        for text in texts:
            self._rows += rows
            self._values += [text] * len(rows)
        self.lines += len(rows) if exists else 0

    def _count_shown_types(self, members: list[Member]) -> None:
        """Count the types of the members that supplied a value, each value once."""
        if self._field.name == LEVEL.name:
            self.types["string"] = len(self._rows)
            return
        left = set(zip(self._rows, self._values, strict=True))
        for member in sorted(members, key=_type_precedence):
            texts = member.values if member.kind is str else map(as_text, member.values)
            shown = left.intersection(zip(member.rows, texts, strict=True))
            if shown:
                left -= shown
                self._count_types(member, [text for _, text in shown])
        self._infer_types([text for _, text in left])

    def _count_types(self, member: Member, values: Sequence[Any]) -> None:
        if member.kind is str and not member.part.has_types:
            self._infer_types(values)
        else:
            self.types[_TYPES[member.kind]] += len(values)
        if member.within is list:
            self.types["array"] += len(values)

    def _infer_types(self, texts: Sequence[str]) -> None:
        if all(map(str.isdigit, texts)) and (digits := "".join(texts)) and digits.isascii():
            self.types["number"] += len(texts)
            return
        counts = {texts[0]: len(texts)} if is_constant(texts) else Counter(texts)
        for text, count in counts.items():
            if text in ("true", "false"):
                self.types["boolean"] += count
            else:
                self.types["string" if number_in(text) is None else "number"] += count


def _without_replaced_headers(name: str, members: list[Member]) -> list[Member]:
    """Omit a collector's header if all its lines have their own value."""
    headers = [member for member in members if member.part is HEADERS and member.name == name]
    rows = set().union(*(member.rows for member in headers))
    for member in members if rows else ():
        if member.part.has_types and member.kind is not NoneType:
            rows.difference_update(member.rows)
    return members if rows else [member for member in members if member not in headers]


def _known_levels(members: list[Member]) -> Counter[str] | None:
    """Count the usual names if all members are named ``level``, and hold the name of a level."""
    if not all(member.path == (LEVEL.name,) and member.kind is str for member in members):
        return None
    levels: Counter[str] = Counter()
    for text, count in Counter(chain.from_iterable(member.values for member in members)).items():
        if rank_of(text) is None:
            return None
        levels[usual_name(text)] += count
    return levels


def _type_precedence(member: Member) -> tuple[bool, str, bool]:
    return not member.part.has_types, _TYPES[member.kind], member.within is list


def fields_in(records: DecodedRecords, names: Sequence[str]) -> dict[str, FoundField]:
    """Return the named fields, or else all fields, if any record has them."""
    found = {name: FoundField(records, name) for name in names or {*ALIASES, *records.members}}
    for name, members in () if names else records.members.items():
        own = [member for member in members if not member.is_duplicate]
        standard = found.get(_STANDARD_NAMES.get(name, ""))
        found[name].is_duplicate = not own or (standard is not None and standard.repeats(own))
    return {name: field for name, field in found.items() if field.types.total()}
