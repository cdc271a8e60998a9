"""Finds every named value in some records. Plain JSON is decoded in bulk, and the rest parsed."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from functools import cache

from millstream_server.logs.columns.shapes.plain_json import single_layer_objects
from millstream_server.logs.line.fields import Fields, Line
from millstream_server.logs.line.formats.json_object import gathered
from millstream_server.logs.line.formats.rows import JsonFormat
from millstream_server.logs.line.layers import JSON, KEYED_ROWS, MESSAGE
from millstream_server.logs.queries.fields.members import NAME_LENGTH_MAX, Member, Part, members_of
from millstream_server.storage.batches import kafka_records

TOPIC = "@topic"
# A query cannot refer to a line's own field of such a name.
_RESERVED = ("", TOPIC, "@pattern")
_HEADERS_PREFIX = "headers."
_PLAIN = Part("plain", has_types=True)
_PAIRS, _READINGS = Part("pairs"), Part("readings", is_uncertain=True)
_KEY, _HEADERS = Part("key"), Part("headers")
_PREFIXED_HEADERS = Part("headers", duplicates=("headers",))


class Records:
    """Some records of a topic. A *row* is the index of one of them."""

    def __init__(
        self,
        topic: str,
        records: Sequence[kafka_records.Fields],
        lines: dict[int, Line],
        *,
        with_prefixes: bool,
    ) -> None:
        """``lines`` has the rows that are already parsed. ``with_prefixes`` adds names such as
        ``attributes.user`` as duplicates."""
        self._topic = topic
        self._records = records
        self._lines = lines
        self.rows = range(len(records))
        objects, plain = single_layer_objects([record[3] or b"" for record in records])
        #: The rows that are not just a JSON object.
        self.parsed = set(self.rows).difference(plain) if len(plain) < len(records) else set()
        #: The rows with fields that no query can name.
        self.unnamed = {row for row in self.parsed if self.line(row).is_too_deep}
        self.members: dict[str, list[Member]] = defaultdict(list)
        members = [*members_of(_PLAIN, plain, objects), *self._others()]
        for member in (*members, *_prefixed(members if with_prefixes else []), *self._headers()):
            if member.name in self.members or _is_usable(member.name):
                self.members[member.name].append(member)
            else:
                self.unnamed.update(member.rows)
        topics = [topic] * len(records)
        self.members[TOPIC] = [Member(_PLAIN, (), TOPIC, self.rows, topics, str)]

    def line(self, row: int) -> Line:
        """Return a row as a line."""
        if row not in self._lines:
            self._lines[row] = Line(self._topic, *self._records[row][2:])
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
        parts[_KEY] = {
            row: {"key": _text(record[2])}
            for row, record in enumerate(self._records)
            if record[2] is not None
        }
        for part, objects in parts.items():
            yield from members_of(part, list(objects), list(objects.values()))

    def _headers(self) -> Iterator[Member]:
        lists = {row: tuple(record[4]) for row, record in enumerate(self._records) if record[4]}
        objects = {
            headers: gathered((name, _text(value)) for name, value in headers if value is not None)
            for headers in set(lists.values())
        }
        for member in members_of(_HEADERS, list(lists), list(map(objects.get, lists.values()))):
            prefixed = member._replace(name=_HEADERS_PREFIX + member.name)
            if member.name.startswith(_HEADERS_PREFIX) or member.name in _RESERVED:
                yield prefixed
            else:
                yield member
                yield prefixed._replace(part=_PREFIXED_HEADERS)


def _prefixed(members: list[Member]) -> Iterator[Member]:
    for member in members:
        if (name := ".".join(member.path)) != member.name:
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
