"""Finds the own values of all fields of some lines.

A table of occurrences has a fixed cost, which wide JSON and printed objects would pay for hundreds
of names. But most names are *sole*: they occur at only one location, as a member of JSON, a header
or a pair, and at most once in a line. Precedence has nothing to decide about them, so their values
need no table.
"""

from collections.abc import Callable, Collection, Iterator, Sequence
from functools import lru_cache
from operator import eq

import numpy as np
import pyarrow as pa

from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.header_sets import HeaderSets
from millstream_server.logs.columns.lists import booleans_of, numbered, objects_of
from millstream_server.logs.columns.table import Integers, group_rows
from millstream_server.logs.fields.bulk.names import LineNames
from millstream_server.logs.fields.bulk.own_values import (
    MOVED_PREFIXES,
    TYPE_CODES,
    Identities,
    OwnValues,
    spelled_type_codes,
)
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.logs.fields.extraction.names import (
    IMPLICIT_NAMES,
    KEY,
    OPTIONAL_PREFIXES,
    STANDARD_NAMES,
)
from millstream_server.logs.fields.own_values.counted_texts import counted_text
from millstream_server.logs.fields.own_values.line_field import cached_field
from millstream_server.logs.fields.parsing.json_object import JsonNumber


class SoleValues:
    """Like ``OwnValues``, for a sole name."""

    def __init__(
        self,
        name: str,
        rows: Integers,
        texts: tuple[Integers, list[str]],
        types: "Integers | int",
        *,
        is_alone: "Booleans | bool" = True,
        is_in_headers: bool = False,
    ) -> None:
        self.name = name
        self.rows = rows
        self.numbered = texts
        self.type_codes = types
        self.is_alone = is_alone
        self.is_in_headers = is_in_headers
        self.counts_line = True
        self.is_original = True
        self.rows_without_value = rows[:0]

    @property
    def texts(self) -> list[str]:
        """``counted_text`` for each value."""
        codes, distinct = self.numbered
        texts: list[str] = objects_of(distinct, len(distinct)).take(codes).tolist()
        return texts


#: In place of an array, ``SoleValues`` may have one element that applies to all values.
ListedValues = OwnValues | SoleValues


def listed_values(
    lines: ParsedLines,
    names: Collection[str],
    listed: LineNames | None,
    read_keys: Callable[[], pa.Array],
    identities: Identities,
) -> Iterator[ListedValues]:
    """Yield the values of those named fields that have any. ``listed`` shows the sole names, and
    ``read_keys`` returns the keys of the records."""
    core: dict[str | None, OwnValues] = {}
    in_pairs = _pair_values(
        lines,
        [name for name in names if listed and listed.is_only_pair(name) and _is_ordinary(name)],
    )
    # An alias comes after its core field, with which it is compared.
    for name in sorted(sorted(names), key=STANDARD_NAMES.__contains__):
        found: ListedValues | None = in_pairs.get(name)
        if listed and _is_ordinary(name):
            if member := listed.sole_member(name):
                found = _member_values(name, *member)
            elif listed.is_only_header(name):
                found = _header_values(name, lines.raw.headers, lines.raw.is_event)
        if found is None:
            column = lines.key_column(read_keys()) if name == KEY else lines.column(name)
            found = OwnValues(lines, name, column, identities, core.get(STANDARD_NAMES.get(name)))
            if name in IMPLICIT_NAMES:
                core[name] = found
        if len(found.rows):
            yield found


@lru_cache(maxsize=4096)  # A list of fields has up to a few thousand names.
def _is_ordinary(name: str) -> bool:
    """True if no rule applies to this name in particular."""
    return not (
        name in IMPLICIT_NAMES
        or name in STANDARD_NAMES
        or f"{name}.".startswith((*OPTIONAL_PREFIXES, *MOVED_PREFIXES))
        or cached_field(name).classifies_texts
    )


def _member_values(name: str, rows: Integers, values: list[object]) -> SoleValues | None:
    """Return None if the values have several types, or are null."""
    classes = set(map(type, values))
    if classes in ({str}, {int}, {bool}):
        codes, distinct = numbered(values, len(values))
        texts = list(map(counted_text if bool in classes else str, distinct))
        return SoleValues(name, rows, (codes, texts), TYPE_CODES[classes.pop()])
    if not classes <= {int, JsonNumber}:
        return None
    codes, distinct = numbered(values, len(values))
    counted = list(map(counted_text, distinct))
    is_alone = booleans_of(map(eq, counted, map(str, distinct))).take(codes)
    numbers, texts = numbered(counted, len(counted))
    return SoleValues(name, rows, (numbers.take(codes), texts), TYPE_CODES[int], is_alone=is_alone)


def _pair_values(lines: ParsedLines, names: Sequence[str]) -> dict[str, SoleValues]:
    """Return the values of the names whose pairs are all plain."""
    if not names:
        return {}
    pairs = lines.pairs.plain(names)
    numbers, distinct = pairs.values.numbered(list[str])
    types = spelled_type_codes(distinct).take(numbers)
    texts = pairs.values.objects()
    is_sure = ~lines.layers.is_unsure.take(pairs.rows)
    found = {}
    for name, part in pairs.ranges.items():
        own = part.start + is_sure[part].nonzero()[0]
        own_texts = numbered(texts[own].tolist(), len(own))
        is_alone = ~pairs.is_trimmed[own]
        found[name] = SoleValues(name, pairs.rows[own], own_texts, types[own], is_alone=is_alone)
    return found


def _header_values(name: str, headers: HeaderSets, is_event: Booleans | None) -> SoleValues | None:
    """Return None if a line repeats the header."""
    (_, sets, values), *repeated = headers.distinct.named([name])
    if repeated:
        return None
    # The index of each row's value, or -1.
    indexes = np.full(len(headers.distinct), -1)
    indexes[sets] = [-1 if value is None else index for index, value in enumerate(values)]
    indexes = indexes.take(headers.codes)
    rows = np.flatnonzero(indexes >= 0)
    groups, examples = group_rows(len(rows), [indexes[rows]])
    used = (values[index] or b"" for index in indexes[rows[examples]].tolist())
    codes, texts = numbered((value.decode("utf-8", "replace") for value in used), len(examples))
    codes = codes.take(groups)
    types = spelled_type_codes(texts).take(codes)
    if is_event is not None:
        types[is_event[rows]] = TYPE_CODES[str]
    return SoleValues(name, rows, (codes, texts), types, is_in_headers=True)
