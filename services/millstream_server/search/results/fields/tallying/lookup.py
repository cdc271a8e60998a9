"""Determines the values, types and aliases of many fields in some records."""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Sequence
from functools import lru_cache
from itertools import compress, filterfalse, repeat
from operator import not_
from types import NoneType
from typing import Any

import numpy as np

from millstream_server.logs.columns.lists import Objects, mask_of
from millstream_server.logs.line.core_fields import EXCEPTION
from millstream_server.logs.line.fields import LineField
from millstream_server.logs.line.formats.json_object import JsonNumber
from millstream_server.logs.line.formats.table import ALIASES
from millstream_server.logs.line.levels import LEVEL, usual_name
from millstream_server.search.language.numbers import number_in
from millstream_server.search.results.fields.tallying.members import (
    Member,
    as_objects,
    is_constant,
)
from millstream_server.search.results.fields.tallying.precedence import ShownValues
from millstream_server.search.results.fields.tallying.records import DecodedRecords

_STANDARD_NAMES = {alias: name for name, aliases in ALIASES.items() for alias in aliases}
_TYPES = {str: "string", int: "number", JsonNumber: "number", bool: "boolean", NoneType: "null"}
_NUMBER_SIGNS = "0123456789.eE+-"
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
        for member in self._shown:
            sole[member.rows] = as_objects(member.texts())
        doubtful: list[tuple[int, str]] = []
        for alias in aliases:
            texts = as_objects(alias.texts())
            differs = texts != sole[alias.rows]
            pairs = list(zip(texts[differs], sole[alias.rows[differs]], strict=True))
            failed = set(filterfalse(self._is_repeated, set(pairs)))
            differs[differs] = mask_of(map(failed.__contains__, pairs))
            doubtful += zip(alias.rows[differs].tolist(), texts[differs], strict=True)
        shown = self._texts_in({row for row, _ in doubtful})
        return all(
            text in shown[row] or any(map(self._is_repeated, zip(repeat(text), shown[row])))
            for row, text in doubtful
        )

    def _is_repeated(self, texts: tuple[str, str | None]) -> bool:
        """True if the value of an alias is another form of a shown value."""
        text, shown = texts
        if self._field.name == EXCEPTION.name:  # OTLP's exception is built around the stack trace.
            return shown is not None and text.strip() in shown
        return self._field.is_level and usual_name(text) == shown

    def _texts_in(self, rows: set[int]) -> dict[int, set[str]]:
        shown = defaultdict(set)
        for member in self._shown if rows else ():
            own = member.only(np.isin(member.rows, list(rows)))
            for row, text in zip(own.rows.tolist(), own.texts(), strict=True):
                shown[row].add(text)
        return shown

    def _add(self, member: Member) -> None:
        if member.codes is None:
            self.columns.append(member.values)
            texts = member.values
            counts = None
        else:
            numbers = np.bincount(member.codes)
            codes = np.flatnonzero(numbers)
            texts = list(map(member.values.__getitem__, codes.tolist()))
            counts = numbers[codes].tolist()
            for text, count in zip(texts, counts, strict=True):
                self.counts[text] += count
        if self._field.name == LEVEL.name:
            self.types["string"] += len(member.rows)
        elif member.kind is str and not member.part.has_types:
            self.types.update(dict(_inferred_types(texts, counts)))
        else:
            self.types[_TYPES[member.kind]] += len(member.rows)
        if member.in_array:
            self.types["array"] += len(member.rows)


def _inferred_types(texts: Sequence[str], counts: list[int] | None) -> Iterator[tuple[str, int]]:
    """Count the types that texts spell. Without ``counts``, each text occurs once."""
    if counts is None and is_constant(texts):
        counts = [len(texts)]
        texts = texts[:1]
    weights = np.ones(len(texts), np.int64) if counts is None else np.array(counts)
    if all(map(str.isdigit, texts)) and "".join(texts).isascii():
        is_number = np.ones(len(texts), bool)
    else:
        is_number = mask_of(map(not_, map(str.lstrip, texts, repeat(_NUMBER_SIGNS))))
        candidates = list(compress(texts, is_number.tolist()))
        numbers = {text for text in set(candidates) if number_in(text) is not None}
        is_number[is_number] = mask_of(map(numbers.__contains__, candidates))
    is_boolean = mask_of(map(("true", "false").__contains__, texts))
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
