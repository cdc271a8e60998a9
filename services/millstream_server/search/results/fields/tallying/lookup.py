"""Determines the values, types and aliases of many fields in some records."""

import math
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import lru_cache
from itertools import compress, filterfalse, repeat
from operator import itemgetter, le
from types import NoneType
from typing import Any

import numpy as np

from millstream_server.logs.columns.lists import Objects, integers_of, mask_of
from millstream_server.logs.columns.text_column import accepted_texts
from millstream_server.logs.columns.text_tests import NumberBound, TextTest
from millstream_server.logs.fields.core_fields import EXCEPTION
from millstream_server.logs.fields.json_object import JsonNumber
from millstream_server.logs.fields.levels import LEVEL, usual_name
from millstream_server.logs.fields.line_field import LineField
from millstream_server.logs.fields.numbers import number_in
from millstream_server.logs.formats.table import ALIASES
from millstream_server.search.results.fields.tallying.members import Member, as_objects
from millstream_server.search.results.fields.tallying.precedence import ShownValues
from millstream_server.search.results.fields.tallying.records import DecodedRecords

_STANDARD_NAMES = {alias: name for name, aliases in ALIASES.items() for alias in aliases}
_TYPES = {str: "string", int: "number", JsonNumber: "number", bool: "boolean", NoneType: "null"}
_NUMBER_SIGNS = "0123456789.eE+-"
_ANY_NUMBER = TextTest(lambda text: number_in(text) is not None, NumberBound(le, math.inf))
_BOOLEANS = frozenset(("true", "false"))
# Adding a count takes about as long as counting this many texts.
_SHARING_ROWS_MIN = 8
_field = lru_cache(maxsize=1024)(LineField)


class FoundField:
    """The values of one field in some records."""

    def __init__(self, records: DecodedRecords, field: LineField, members: list[Member]) -> None:
        """``members`` are those with the field's names."""
        self._row_count = len(records)
        self._field = field
        shown = ShownValues(records, field, sorted(members, key=_type_precedence))
        self._shown = shown.members
        #: These and ``counts`` have each distinct value of each row once.
        self.columns: list[Sequence[Any]] = []
        self.counts: Counter[str] = Counter()
        #: The number of rows in which the field exists.
        self.lines = int(np.count_nonzero(shown.exists))
        self.types: Counter[str] = Counter()
        #: The field only repeats another field.
        self.is_duplicate = False
        for member in shown.members:
            self._add(member)

    def repeats(self, aliases: list[Member]) -> bool:
        """True if the members of an alias have no values but those of this field."""
        whole = set(map(id, self._shown))
        aliases = [each for each in aliases if id(each) not in whole and each.kind is not NoneType]
        if not aliases:
            return True
        # Most rows show only one text, and most of those equal their alias.
        sole: Objects = np.full(self._row_count, None, object)
        text_counts = np.zeros(self._row_count, np.intp)
        for member in self._shown:
            sole[member.rows] = as_objects(member.texts())
            text_counts += np.bincount(member.rows, minlength=self._row_count)
        doubtful: list[tuple[int, str]] = []
        for alias in aliases:
            texts = as_objects(alias.texts())
            differs = texts != sole[alias.rows]
            has_several = text_counts[alias.rows] > 1
            is_sole = differs & ~has_several
            pairs = set(zip(texts[is_sole], sole[alias.rows[is_sole]], strict=True))
            if not all(map(self._is_repeated, pairs)):
                return False
            is_doubtful = differs & has_several
            doubtful += zip(alias.rows[is_doubtful].tolist(), texts[is_doubtful], strict=True)
        return not doubtful or self._are_shown(doubtful)

    def _are_shown(self, row_texts: list[tuple[int, str]]) -> bool:
        """True if each text, or another form of it, is among the values of its row."""
        is_wanted = np.zeros(self._row_count, bool)
        is_wanted[list(map(itemgetter(0), row_texts))] = True
        shown: set[tuple[int, str]] = set()
        for member in self._shown:
            own = member.only(is_wanted[member.rows])
            shown.update(zip(own.rows.tolist(), own.texts(), strict=True))
        others = list(filterfalse(shown.__contains__, row_texts))
        by_row = defaultdict(list)
        for row, text in shown if others else ():
            by_row[row].append(text)
        return all(
            any(map(self._is_repeated, zip(repeat(text), by_row[row]))) for row, text in others
        )

    def _is_repeated(self, texts: tuple[str, str | None]) -> bool:
        """True if the value of an alias is another form of a shown value."""
        text, shown = texts
        if self._field.name == EXCEPTION.name:  # OTLP's exception is built around the stack trace.
            return shown is not None and text.strip() in shown
        return self._field.is_level and usual_name(text) == shown

    def _add(self, member: Member) -> None:
        counts = _shared_counts(member)
        if counts is None:
            self.columns.append(member.values if member.codes is None else member.texts())
        else:
            self.counts.update(counts)
        if self._field.name == LEVEL.name:
            self.types["string"] += len(member.rows)
        elif member.kind is str and not member.part.has_types:
            self.types.update(dict(_inferred_types(counts or Counter(self.columns[-1]))))
        else:
            self.types[_TYPES[member.kind]] += len(member.rows)
        if member.in_array:
            self.types["array"] += len(member.rows)


def _shared_counts(member: Member) -> dict[str, int] | None:
    """Count the texts of a member by their codes, if many rows share each text."""
    if member.codes is None:
        return None
    numbers = np.bincount(member.codes)
    codes = np.flatnonzero(numbers)
    if len(codes) * _SHARING_ROWS_MIN > len(member.rows):
        return None
    counts: Counter[str] = Counter()
    for code, count in zip(codes.tolist(), numbers[codes].tolist(), strict=True):
        counts[member.values[code]] += count
    return counts


def _inferred_types(counts: Mapping[str, int]) -> Iterator[tuple[str, int]]:
    """Count the types that texts spell, given the count of each text."""
    texts = list(counts)
    weights = integers_of(counts.values(), len(texts))
    if all(map(str.isdigit, texts)) and "".join(texts).isascii():
        is_number = np.ones(len(texts), bool)
    else:
        is_number = ~mask_of(map(str.lstrip, texts, repeat(_NUMBER_SIGNS)))
        candidates = list(compress(texts, is_number.tolist()))
        is_number[is_number] = accepted_texts(_ANY_NUMBER, candidates)
    is_boolean = mask_of(map(_BOOLEANS.__contains__, texts))
    masks = {"number": is_number, "boolean": is_boolean, "string": ~is_number & ~is_boolean}
    for name, mask in masks.items():
        if mask.any():
            yield name, int(weights[mask].sum())


def _type_precedence(member: Member) -> tuple[bool, str, bool]:
    return not member.part.has_types, _TYPES[member.kind], member.in_array


def fields_in(
    records: DecodedRecords, names: Collection[str], *, marks_duplicates: bool
) -> dict[str, FoundField]:
    """Return those of the named fields that any record has."""
    fields = list(map(_field, names))
    members = records.members({name for field in fields for name in field.names})
    found = {}
    for field in fields:
        own = [member for name in field.names for member in members.get(name, ())]
        found[field.name] = FoundField(records, field, own)
    for name in found.keys() & members.keys() if marks_duplicates else ():
        own = [member for member in members[name] if not member.is_duplicate]
        standard = found.get(_STANDARD_NAMES.get(name, ""))
        found[name].is_duplicate = not own or (standard is not None and standard.repeats(own))
    return {name: field for name, field in found.items() if field.types.total()}
