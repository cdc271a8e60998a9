r"""The output format of records, as with ``-f`` of kcat and rpk.

    %t topic      %k key     %K length of the key, -1 for null       %h headers as name=value,…
    %p partition  %v value   %V length of the value, -1 for null     %T timestamp, ms since 1970
    %o offset     %s as %v   %S as %V                                %d timestamp, ISO 8601
    %e leader epoch          %% a percent sign                       \n \t \r \\ \xHH

``RecordFormat`` writes keys and values unchanged. Formats work on the columns of a whole batch,
because running Python code for each record would take most of the time.
"""

import base64
from collections.abc import Callable, Iterable, Sequence
from itertools import repeat
from typing import Any, Protocol

from millstream.shared.units.formats import format_timestamp
from millstream_server.cli.records.decoded_output import DecodeBatch, decoded_members, readable
from millstream_server.cli.records.record_columns import Headers, RecordColumns

_ESCAPES = {"n": b"\n", "t": b"\t", "r": b"\r", "0": b"\0", "\\": b"\\", "e": b"\x1b"}
_HEX_DIGITS = 2


class ReadRecord(Protocol):
    """The fields of a record."""

    @property
    def topic(self) -> str: ...
    @property
    def partition(self) -> int: ...
    @property
    def offset(self) -> int: ...
    @property
    def timestamp_ms(self) -> int: ...
    @property
    def key(self) -> bytes | None: ...
    @property
    def value(self) -> bytes | None: ...
    @property
    def headers(self) -> Headers: ...
    @property
    def leader_epoch(self) -> int: ...


# A conversion such as `%d`, and its argument for each record.
Column = tuple[bytes, Sequence[Any]]
# A part of the output for a batch: a column, or bytes that are the same for every record.
Part = bytes | Column
Piece = Callable[[RecordColumns], Part]


class RecordFormat:
    """A compiled format."""

    def __init__(self, text: str, null: bytes = b"") -> None:
        """``null`` is written for null keys and values. Raises ValueError for an unknown
        placeholder."""
        verbs = _verbs(null)
        self._null = null
        self._pieces = _compile(text, verbs)
        self.uses_keys = verbs["k"] in self._pieces or verbs["K"] in self._pieces
        self.uses_headers = verbs["h"] in self._pieces

    def render(self, batch: RecordColumns) -> bytes:
        """Format the records of a batch."""
        return _combine([piece(batch) for piece in self._pieces], len(batch.offsets), self._null)


class DecodingFormat:
    """A format that writes the decoded text of the keys and values that name a schema."""

    # A header can name the schema.
    uses_headers = True

    def __init__(self, template: RecordFormat, decode: DecodeBatch) -> None:
        self._template = template
        self._decode = decode
        self.uses_keys = template.uses_keys

    def render(self, batch: RecordColumns) -> bytes:
        """Format the records of a batch."""
        keys, values = self._decode(batch if self.uses_keys else batch._replace(keys=None))
        if keys:
            batch = batch._replace(keys=list(map(readable, batch.keys or (), keys)))
        if values:
            batch = batch._replace(values=list(map(readable, batch.values or (), values)))
        return self._template.render(batch)


class JsonFormat:
    """Formats each record as a line of JSON, with the content of ``record_object``. With
    ``decode``, it adds the ``decoded_members``."""

    uses_keys = uses_headers = True

    def __init__(self, decode: DecodeBatch | None = None) -> None:
        from msgspec import json

        self._decode = decode
        self._encode = json.Encoder().encode
        self._add_spaces = json.format

    def render(self, batch: RecordColumns) -> bytes:
        """Format the records of a batch, in UTF-8."""
        parts = [
            b'{"topic": %b, "partition": %d, "offset": '
            % (self._encode(batch.topic), batch.partition),
            (b"%d", batch.offsets),
            b', "timestampMs": ',
            (b"%d", batch.timestamps_ms),
            *self._field("key", batch.keys),
            *self._field("value", batch.values),
            self._headers(batch.headers or ()),
            b', "leaderEpoch": %d' % batch.leader_epoch,
            self._decoded(batch),
            b"}\n",
        ]
        return _combine(parts, len(batch.offsets))

    def _field(self, name: str, items: Sequence[bytes | None] | None) -> list[Part]:
        start = b', "%b": ' % name.encode()
        if items is None:
            return [start + b"null"]
        try:
            texts = [None if item is None else item.decode() for item in items]
        except UnicodeDecodeError:  # Records that are not UTF-8 use another field name.
            return [(b"%b", [self._fields(_json_bytes(name, item)) for item in items])]
        return [start, (b"%b", list(map(self._encode, texts)))]

    def _headers(self, column: Sequence[Headers]) -> Part:
        if not any(column):
            return b""
        return b"%b", _each_distinct(lambda headers: self._fields(_json_headers(headers)), column)

    def _decoded(self, batch: RecordColumns) -> Part:
        keys, values = self._decode(batch) if self._decode else (None, None)
        if not (keys or values):
            return b""
        members = map(decoded_members, keys or repeat(None), values or repeat(None))
        encode = self._encode
        return b"%b", [
            b"".join([b", %b: %b" % (encode(name), encode(value)) for name, value in each.items()])
            for each in members
        ]

    def _fields(self, fields: dict[str, object]) -> bytes:
        """Encode fields with a leading comma and no braces, to insert them into an object."""
        return b", " + self._add_spaces(self._encode(fields), indent=0)[1:-1] if fields else b""


def _combine(parts: Iterable[Part], count: int, null: bytes = b"") -> bytes:
    """Return the output for ``count`` records, each of which consists of these parts. ``null`` is
    written for None in a column."""
    template = end = b""
    columns = []
    for part in parts:
        if isinstance(part, bytes):
            end += part
        else:
            template += end.replace(b"%", b"%%") + part[0]
            columns.append(part[1])
            end = b""
    if not columns:
        return end * count
    try:
        return _fill(template, columns, end)
    except TypeError:  # Searching every column for None beforehand would slow the usual case.
        return _fill(
            template, [[null if x is None else x for x in column] for column in columns], end
        )


def _fill(template: bytes, columns: Sequence[Sequence[Any]], end: bytes) -> bytes:
    rows = columns[0] if template == b"%b" else map(template.__mod__, zip(*columns, strict=True))
    return end.join([*rows, b""])


def _each_distinct(render: Callable[[Any], bytes], items: Sequence[Any]) -> list[bytes]:
    """Render a column, and call ``render`` only once for each distinct item."""
    rendered = {item: render(item) for item in set(items)}
    return list(map(rendered.__getitem__, items))


def _compile(text: str, verbs: dict[str, Piece]) -> list[Piece]:
    pieces: list[Piece] = []
    literal = bytearray()

    def end_literal() -> None:
        if literal:
            pieces.append(_constant(bytes(literal)))
            literal.clear()

    at = 0
    while at < len(text):
        character = text[at]
        if character == "%":
            verb = text[at + 1 : at + 2]
            if verb == "%":
                literal.extend(b"%")
            elif verb in verbs and verb:
                end_literal()
                pieces.append(verbs[verb])
            else:
                known = " ".join(f"%{each}" for each in verbs)
                raise ValueError(f"%{verb} in the format is unknown: use one of {known} %%")
            at += 2
        elif character == "\\":
            escaped, at = _escape(text, at + 1)
            literal.extend(escaped)
        else:
            literal.extend(character.encode("utf-8", "surrogateescape"))
            at += 1
    end_literal()
    return pieces


def unescape(text: str) -> bytes:
    r"""Replace \n, \t, \r, \0, \e, \\ and \xHH with their bytes. Raises ValueError."""
    out = bytearray()
    at = 0
    while at < len(text):
        if text[at] == "\\":
            escaped, at = _escape(text, at + 1)
            out.extend(escaped)
        else:
            out.extend(text[at].encode("utf-8", "surrogateescape"))
            at += 1
    return bytes(out)


def _escape(text: str, at: int) -> tuple[bytes, int]:
    letter = text[at : at + 1]
    if letter == "x":
        digits = text[at + 1 : at + 1 + _HEX_DIGITS]
        try:
            return bytes.fromhex(digits.rjust(_HEX_DIGITS, "?")), at + 1 + _HEX_DIGITS
        except ValueError:
            raise ValueError(f"\\x{digits} is not a byte: write two hexadecimal digits") from None
    if letter not in _ESCAPES or not letter:
        raise ValueError(f"\\{letter} is unknown: use \\n \\t \\r \\0 \\e \\\\ or \\xHH")
    return _ESCAPES[letter], at + 1


def _constant(value: bytes) -> Piece:
    return lambda batch: value


def _verbs(null: bytes) -> dict[str, Piece]:
    def data(items: Sequence[bytes | None] | None) -> Part:
        return null if items is None else (b"%b", items)

    def length(items: Sequence[bytes | None] | None) -> Part:
        if items is None:
            return b"-1"
        return b"%d", [-1 if item is None else len(item) for item in items]

    def headers(of_record: Headers) -> bytes:
        return b",".join(
            [name.encode() + b"=" + (null if value is None else value) for name, value in of_record]
        )

    def date(timestamp_ms: int) -> bytes:
        return format_timestamp(timestamp_ms).encode()

    return {
        "t": lambda batch: batch.topic.encode(),
        "p": lambda batch: b"%d" % batch.partition,
        "o": lambda batch: (b"%d", batch.offsets),
        "k": lambda batch: data(batch.keys),
        "K": lambda batch: length(batch.keys),
        "v": lambda batch: data(batch.values),
        "V": lambda batch: length(batch.values),
        "s": lambda batch: data(batch.values),
        "S": lambda batch: length(batch.values),
        "h": lambda batch: (
            (b"%b", _each_distinct(headers, batch.headers)) if batch.headers else b""
        ),
        "T": lambda batch: (b"%d", batch.timestamps_ms),
        "d": lambda batch: (b"%b", _each_distinct(date, batch.timestamps_ms)),
        "e": lambda batch: b"%d" % batch.leader_epoch,
    }


def record_object(record: ReadRecord) -> dict[str, object]:
    """Convert a record to a JSON object. Valid UTF-8 becomes text. Other bytes are encoded as
    base64, in a field whose name ends in "Base64"."""
    return {
        "topic": record.topic,
        "partition": record.partition,
        "offset": record.offset,
        "timestampMs": record.timestamp_ms,
        **content_object(record.key, record.value, record.headers),
        "leaderEpoch": record.leader_epoch,
    }


def content_object(key: bytes | None, value: bytes | None, headers: Headers) -> dict[str, object]:
    """Return the fields of ``record_object`` that a record has before it is stored."""
    return {**_json_bytes("key", key), **_json_bytes("value", value), **_json_headers(headers)}


def _json_headers(headers: Headers) -> dict[str, object]:
    found = [{"name": name, **_json_bytes("value", value)} for name, value in headers]
    return {"headers": found} if found else {}


def _json_bytes(name: str, data: bytes | None) -> dict[str, object]:
    if data is None:
        return {name: None}
    try:
        return {name: data.decode()}
    except UnicodeDecodeError:
        return {f"{name}Base64": base64.b64encode(data).decode()}
