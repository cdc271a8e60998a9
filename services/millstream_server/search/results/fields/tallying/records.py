"""Finds every named value in some records: in their layers, pairs, keys and headers."""

from collections import defaultdict
from collections.abc import Collection, Iterator
from functools import cache, cached_property
from itertools import chain, compress, repeat
from typing import Any, NamedTuple

import numpy as np

from millstream_server.logs.columns.cells import Mask
from millstream_server.logs.columns.lists import (
    Objects,
    are_texts,
    identical_to,
    lengths_of,
    mask_of,
)
from millstream_server.logs.columns.table import Cells, Integers
from millstream_server.logs.columns.texts import visible_texts
from millstream_server.logs.fields.bulk.layers.chains import LayerChains
from millstream_server.logs.fields.bulk.layers.groups import LayerGroup
from millstream_server.logs.fields.bulk.members.entries import numbered
from millstream_server.logs.fields.bulk.members.json_objects import JsonObjects
from millstream_server.logs.fields.layers import (
    JSON,
    KEYED_ROWS,
    LOGFMT,
    MESSAGE,
    MESSAGE_KEYS,
    object_layer,
)
from millstream_server.logs.fields.members import Fields
from millstream_server.logs.fields.parsed_line import ParsedLine
from millstream_server.logs.formats.rows import Format, JsonFormat
from millstream_server.logs.formats.stack_traces import stack_trace_in
from millstream_server.logs.patterns.bulk.unusual_messages import are_unusual
from millstream_server.search.results.fields.tallying.flattening import FlatValues
from millstream_server.search.results.fields.tallying.headers import header_members
from millstream_server.search.results.fields.tallying.members import (
    PAIRS,
    READINGS,
    Member,
    Part,
    as_objects,
)
from millstream_server.search.results.fields.tallying.names import (
    NAME_LENGTH_MAX,
    RESERVED_NAMES,
    TOPIC,
)
from millstream_server.search.results.fields.tallying.pairs import add_pairs, logfmt_members
from millstream_server.search.results.portions import Portion

KEY = Part("key")
_TOPIC = Part("topic", has_types=True)
_LIFTING_KEYS = [key for _, keys, row in KEYED_ROWS if row.lifted for key in keys]


class LineMessages(NamedTuple):
    """The first of ``ParsedLine.messages`` for some rows."""

    texts: Objects
    #: False for an object without a message.
    is_present: Mask
    #: The unsure rows, and those whose message has a stack trace.
    needs_parser: Mask


class DecodedRecords:
    """Some records of a topic. A *row* is the index of one of them."""

    def __init__(self, topic: str, portion: Portion, *, with_prefixes: bool) -> None:
        """``with_prefixes`` adds names such as ``attributes.user`` as duplicates."""
        self._topic = topic
        self._portion = portion
        lines = portion.lines
        self._lines: dict[int, ParsedLine] = {}
        #: The rows that only the line parser can read.
        self.is_unsure = lines.layers.is_unsure
        #: The access lines.
        self.quotes_request = lines.quotes_request
        #: The rows with fields that no query can name.
        self.is_unnamed: Mask = np.zeros(len(lines), bool)
        self._found = found = FlatValues(len(lines), with_prefixes=with_prefixes)
        for depth, groups in enumerate(lines.layers.depths):
            for group in groups:
                self._add_layers(depth, group.only(~self.is_unsure[group.rows]))
        add_pairs(found, lines.pairs, ~self.is_unsure)
        self._add_unsure_lines()
        found.mixed += header_members(lines.raw.headers)
        found.members += self._keys()
        #: The rows in which a name may stand for an object.
        self.has_objects = found.has_objects
        #: The number of values with each name that a query can use.
        self.value_counts = self._count_names()

    def __len__(self) -> int:
        return len(self._portion.lines)

    def members(self, names: Collection[str]) -> dict[str, list[Member]]:
        """Return the members that have one of these names."""
        wanted = self.value_counts.keys() & names
        members = defaultdict(list)
        from_mixed = chain.from_iterable(mixed.members(wanted) for mixed in self._found.mixed)
        for member in chain(self._found.members, from_mixed):
            if member.name in wanted:
                members[member.name].append(member)
        topics = [self._topic]
        zeros = np.zeros(len(self), np.intp)
        members[TOPIC] = [Member(_TOPIC, TOPIC, np.arange(len(self)), topics, codes=zeros)]
        return dict(members)

    def line(self, row: int) -> ParsedLine:
        """Return a row as a line, without its topic."""
        if row not in self._lines:
            line = self._lines[row] = self._portion.lines.raw.line(row)
            line.key = self._portion.keys[row] if self._portion.keys else None
        return self._lines[row]

    def cells(self, name: str) -> Cells:
        """Return the stored or extracted cells of a field that ``has_cells``."""
        return self._portion.stored_cells(name) or self._portion.lines.cells(name)

    @cached_property
    def messages(self) -> LineMessages:
        """The innermost message of each row."""
        return _messages_of(self._portion.lines.layers)

    def _add_layers(self, depth: int, group: LayerGroup) -> None:
        members = group.members
        for part, layers in _by_part(depth, group):
            if group.format is LOGFMT and not isinstance(members, JsonObjects):
                self._found.mixed.append(logfmt_members(part, layers))
                continue
            if isinstance(members, JsonObjects):
                columns = members.columns()
                if columns is None:
                    objects = _at(list(members.objects), layers.indexes)
                    self._found.add_objects(part, layers.rows, objects)
                    continue
            else:
                columns = {key: list(members.values(key)) for key in members.keys}
            own = {key: _at(column, layers.indexes) for key, column in columns.items()}
            self._found.add_columns(part, layers.rows, own)

    def _add_unsure_lines(self) -> None:
        parts: dict[Part, dict[int, Fields]] = defaultdict(dict)
        for row in np.flatnonzero(self.is_unsure).tolist():
            line = self.line(row)
            self.is_unnamed[row] = line.is_too_deep
            for depth, layer in enumerate(line.layers):
                part = _layer_part(depth, layer.format, layer.inner_key, layer.lifted_keys)
                parts[part][row] = layer.fields
            if "=" in line.free_text or "{" in line.free_text:
                parts[PAIRS][row], parts[READINGS][row] = line.pairs()
        for part, objects in parts.items():
            self._found.add_objects(part, np.array(list(objects)), list(objects.values()))

    def _keys(self) -> Iterator[Member]:
        keys = self._portion.keys
        has_key = ~identical_to(keys, None)
        present: Iterator[Any] = compress(keys, has_key.tolist())
        texts = list(map(bytes.decode, present, repeat("utf-8"), repeat("replace")))
        if texts:
            yield Member(KEY, "key", np.flatnonzero(has_key), texts)

    def _count_names(self) -> dict[str, int]:
        """Count the values with usable names, and mark the rows of the others as unnamed."""
        found = self._found
        names = [member.name for member in found.members]
        counts = [lengths_of([member.rows for member in found.members])]
        for mixed in found.mixed:
            names += mixed.names
            counts.append(np.bincount(mixed.name_codes, minlength=len(mixed.names)))
        codes, distinct = numbered(names, len(names))
        totals = np.bincount(codes, np.concatenate(counts), len(distinct)).astype(np.int64)
        is_usable = mask_of(map(str.isprintable, distinct))
        is_usable &= lengths_of(distinct) <= NAME_LENGTH_MAX
        is_usable &= ~mask_of(map(RESERVED_NAMES.__contains__, distinct))
        unusable = set(compress(distinct, (~is_usable & (totals > 0)).tolist()))
        if unusable:
            self._mark_unnamed(unusable)
        is_used = is_usable & (totals > 0)
        return dict(
            zip(compress(distinct, is_used.tolist()), totals[is_used].tolist(), strict=True)
        )

    def _mark_unnamed(self, names: set[str]) -> None:
        for member in self._found.members:
            self.is_unnamed[member.rows] |= member.name in names
        for mixed in self._found.mixed:
            has_name = mask_of(map(names.__contains__, mixed.names))[mixed.name_codes]
            self.is_unnamed[mixed.rows[has_name]] = True


def _at(items: list[Any], indexes: Integers) -> list[Any]:
    """Return the items at some ascending indexes."""
    return items if len(indexes) == len(items) else list(map(items.__getitem__, indexes.tolist()))


def _messages_of(chains: LayerChains) -> LineMessages:
    texts = chains.texts.copy()
    is_present = np.ones(len(texts), bool)
    is_inner = np.zeros(len(texts), bool)
    for depth, groups in enumerate(chains.depths):
        for group in groups:
            has_inner = ~identical_to(group.inner.tolist(), None)
            texts[group.rows[has_inner]] = group.inner[has_inner]
            is_inner[group.rows[has_inner]] = True
            if depth == 0:
                is_present[group.rows] = has_inner
    unusual = np.flatnonzero(are_unusual(texts.tolist()))
    changing = unusual[is_inner[unusual]]
    texts[changing], _ = visible_texts(texts[changing])
    needs_parser = chains.is_unsure.copy()
    needs_parser[unusual] |= mask_of(map(stack_trace_in, texts[unusual]))
    return LineMessages(texts, is_present, needs_parser)


def _by_part(depth: int, group: LayerGroup) -> Iterator[tuple[Part, LayerGroup]]:
    """Divide layers by the members that only repeat their message or their lifted fields."""
    for lifted_keys, layers in _by_lifted_keys(group):
        for inner_key, own in _by_inner_key(layers):
            if len(own.rows):
                yield _layer_part(depth, group.format, inner_key, lifted_keys), own


def _by_lifted_keys(group: LayerGroup) -> Iterator[tuple[tuple[str, ...], LayerGroup]]:
    if group.format is not JSON or group.spells_names:  # Only the line parser lifts fields.
        yield (), group
        return
    assert isinstance(group.members, JsonObjects)
    objects = as_objects(group.members.objects)[group.indexes]
    codes, distinct = numbered(map(_lifted_keys, objects), len(objects))
    for code, lifted_keys in enumerate(distinct):
        yield lifted_keys, group.only(codes == code)


def _lifted_keys(fields: Fields) -> tuple[str, ...]:
    """Return ``Layer.lifted_keys``. Lifting all fields again would change their repeated values."""
    return object_layer({key: fields[key] for key in _LIFTING_KEYS if key in fields}).lifted_keys


def _by_inner_key(group: LayerGroup) -> Iterator[tuple[str | None, LayerGroup]]:
    """The key ``message`` repeats nothing, so it may be returned as None."""
    if isinstance(group.format, JsonFormat):
        yield group.format.keys[0], group
        return
    keys = [key for key in MESSAGE_KEYS if key in group.members.keys]
    if group.format in (JSON, LOGFMT) and keys != [MESSAGE]:
        for key in keys:
            has_key = are_texts(group.values(key))
            yield key, group.only(has_key)
            group = group.only(~has_key)
    yield None, group


def _layer_part(depth: int, row: Format, inner_key: str | None, lifted: tuple[str, ...]) -> Part:
    return Part(
        depth,
        has_types=row is JSON or isinstance(row, JsonFormat),
        duplicates=_duplicates(inner_key, lifted),
        is_logfmt=row is LOGFMT,
        is_own_object=depth == 0 and row is JSON,
    )


@cache
def _duplicates(inner_key: str | None, lifted: tuple[str, ...]) -> tuple[str, ...]:
    names = [inner_key]
    for _, _, row in KEYED_ROWS:
        if row.keys == lifted:
            names += row.trace_key, *map(".".join, row.lifted.values())
    return tuple(name for name in names if name and name != MESSAGE)
