"""Finds every named value in some records. Plain JSON is decoded in bulk, and the rest parsed."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from functools import cache
from operator import itemgetter
from typing import Any

from millstream_server.logs.line.fields import Fields, ParsedLine
from millstream_server.logs.line.formats.json_object import gathered
from millstream_server.logs.line.formats.rows import JsonFormat
from millstream_server.logs.line.layers import JSON, KEYED_ROWS, MESSAGE
from millstream_server.logs.line.streams import without_mark
from millstream_server.search.results.fields.tallying.members import (
    NAME_LENGTH_MAX,
    Member,
    Part,
    is_constant,
    members_in_columns,
    members_of,
)
from millstream_server.search.results.fields.tallying.plain_json import single_layer_objects
from millstream_server.storage.batches import kafka_records

TOPIC = "@topic"
# A query cannot refer to a line's own field of such a name.
_RESERVED = ("", TOPIC, "@pattern")
_HEADERS_PREFIX = "headers."
_PLAIN = Part("plain", has_types=True)
_PAIRS = Part("pairs")
_READINGS = Part("readings", is_uncertain=True)
_KEY = Part("key")
HEADERS = Part("headers")
_PREFIXED_HEADERS = Part("headers", duplicates=("headers",))


class DecodedRecords:
    """Some records of a topic. A *row* is the index of one of them."""

    def __init__(
        self,
        topic: str,
        records: Sequence[kafka_records.Fields],
        lines: dict[int, ParsedLine],
        *,
        with_prefixes: bool,
    ) -> None:
        """``lines`` has the rows that are already parsed. ``with_prefixes`` adds names such as
        ``attributes.user`` as duplicates."""
        self._topic = topic
        self._records = records
        self._lines = lines
        self.rows = range(len(records))
        members: list[Member] = []
        plain: list[int] = []
        for objects, rows in single_layer_objects([record[3] or b"" for record in records]):
            plain += rows
            columns = objects.columns()
            if columns:
                members += members_in_columns(_PLAIN, rows, columns)
            else:
                members += members_of(_PLAIN, rows, objects.objects)
        #: The rows that are not just a JSON object.
        self.parsed = set(self.rows).difference(plain) if len(plain) < len(records) else set()
        #: The rows with fields that no query can name.
        self.unnamed = {row for row in self.parsed if self.line(row).is_too_deep}
        self.members: dict[str, list[Member]] = defaultdict(list)
        members += self._others()
        for member in (*members, *_prefixed(members if with_prefixes else []), *self._envelopes()):
            if member.name in self.members or _is_usable(member.name):
                self.members[member.name].append(member)
            else:
                self.unnamed.update(member.rows)
        topics = [topic] * len(records)
        self.members[TOPIC] = [Member(_PLAIN, (), TOPIC, self.rows, topics, str)]

    def line(self, row: int) -> ParsedLine:
        """Return a row as a line."""
        if row not in self._lines:
            self._lines[row] = ParsedLine(self._topic, *self._records[row][2:])
        return self._lines[row]

    def _others(self) -> Iterator[Member]:
        parts: dict[Part, dict[int, Fields]] = defaultdict(dict)
        for row in self.parsed:
            line = self.line(row)
            for depth, layer in enumerate(line.layers):
                is_json = layer.format is JSON or isinstance(layer.format, JsonFormat)
                parts[_layer_part(depth, is_json, layer.inner_key, layer.lifted_keys)][row] = (
                    layer.fields
                )
            if "=" in line.free_text or "{" in line.free_text:
                parts[_PAIRS][row], parts[_READINGS][row] = line.pairs()
        for part, objects in parts.items():
            yield from members_of(part, list(objects), list(objects.values()))

    def _envelopes(self) -> Iterator[Member]:
        """Yield the keys and the headers, which are usually the same in all records."""
        for position, find in ((2, _in_keys), (4, _in_headers)):
            column = list(map(itemgetter(position), self._records))
            if not is_constant(column):
                yield from find(column)
                continue
            for member in find(column[:1]):
                for value in member.values:
                    yield member._replace(rows=self.rows, values=[value] * len(column))


def _in_keys(keys: list[Any]) -> Iterator[Member]:
    texts = {row: _text(key) for row, key in enumerate(keys) if key is not None}
    if texts:
        yield Member(_KEY, (), "key", list(texts), list(texts.values()), str)


def _in_headers(column: list[Any]) -> Iterator[Member]:
    lists = [tuple(without_mark(headers)) for headers in column]
    objects = {
        headers: gathered((name, _text(value)) for name, value in headers if value is not None)
        for headers in set(lists)
    }
    for member in members_of(HEADERS, range(len(lists)), list(map(objects.get, lists))):
        prefixed = member._replace(name=_HEADERS_PREFIX + member.name)
        if member.name.startswith(_HEADERS_PREFIX) or member.name in _RESERVED:
            yield prefixed
        else:
            yield member
            yield prefixed._replace(part=_PREFIXED_HEADERS)


def _prefixed(members: list[Member]) -> Iterator[Member]:
    for member in members:
        name = ".".join(member.path)
        if name != member.name:
            yield member._replace(name=name, part=member.part._replace(duplicates=(name,)))


@cache
def _layer_part(depth: int, is_json: bool, inner_key: str | None, lifted: tuple[str, ...]) -> Part:
    duplicates = [inner_key]
    for _, _, row in KEYED_ROWS:
        if row.keys == lifted:
            duplicates += row.trace_key, *map(".".join, row.lifted.values())
    return Part(depth, is_json, tuple(name for name in duplicates if name and name != MESSAGE))


def _is_usable(name: str) -> bool:
    return len(name) <= NAME_LENGTH_MAX and name.isprintable() and name not in _RESERVED


def _text(data: bytes) -> str:
    return data.decode("utf-8", "replace")
