"""A record as a log line, and the places in which the name of a field is looked up.

A query names a field without knowing the format of a line. ``LineField("status")`` finds 502 in
each of these lines::

    {"message": "no stock", "status": 502}                       a member
    {"message": "no stock", "attributes": {"status": 502}}       a member of an object in NESTED
    ::1 - - [31/Jan/2026:12:00:00 +0000] "GET / HTTP/1.1" 502 0  a group of a text format
    call failed (status=502)                                     a pair in the text

It also looks in the record's *envelope*, which is its key and its headers. A core field has
aliases: ``LineField("level")`` finds ``severity`` in a line without ``level``.
"""

from collections.abc import Iterator, Sequence
from itertools import pairwise, repeat
from typing import Any, Protocol

from millstream_server.logs.line.formats.json_object import RepeatedValues, parse_object
from millstream_server.logs.line.formats.pairs import parse_pairs
from millstream_server.logs.line.formats.rows import ParserFormat
from millstream_server.logs.line.formats.stack_traces import (
    STACK_KEY,
    STACK_TRACE_LITERALS,
    stack_trace_in,
)
from millstream_server.logs.line.formats.table import ALIASES, TEXT_FORMATS
from millstream_server.logs.line.formats.text import visible_text
from millstream_server.logs.line.layers import (
    BYTES_KEY,
    JSON,
    LOGFMT,
    MESSAGE,
    Layer,
    by_precedence,
    is_object,
    layers_from,
    object_layer,
    recognize,
)

#: The objects whose fields are also found by their bare names.
NESTED = ("attributes", "extra")
#: In W3C Trace Context, these values mean that there is no trace.
ZERO_IDS = {"trace_id": "0" * 32, "span_id": "0" * 16}
_HEADERS = "headers."
#: Collectors set these headers. A line's own field of such a name replaces the header in counts.
SOURCE_HEADERS = ("service", "host", "file")
#: Marks a line that was pushed through Loki's API. ``streams`` defines its value.
STREAM_HEADER = "__stream__"
_KEY = "key"
_TOPIC = "@topic"
_EXCEPTION = "exception"
#: The field that a pair in the message of a syslog sender does not replace.
HOST = "host"
_DECODED_FIELDS = {row.name: row.decoded for row in TEXT_FORMATS if row.decoded}
_FIELDS_AND_LITERALS = [
    *(({decoded.name}, decoded.literal) for decoded in _DECODED_FIELDS.values()),
    *((set(row.groups.values()), row.literal) for row in TEXT_FORMATS),
    *(({_EXCEPTION}, literal) for literal in STACK_TRACE_LITERALS),
]
_NAME_LENGTH_MAX = 200
#: A text without these characters has neither pairs nor JSON.
FIELD_SIGNS = "={"

#: The keys that lead to a value in a layer's fields. The path is empty for a value from elsewhere
#: in the record, such as a header, and None for a value within an array.
Path = tuple[str, ...] | None
Located = tuple[Any, Path]
Fields = dict[str, Any]


class LineParsers(Protocol):
    """The parsers that users have defined for a topic. ``ParserSet`` implements this."""

    #: The fields that a line may have without spelling their names.
    field_names: frozenset[str]

    def __len__(self) -> int: ...

    def layers_of(self, plain: "ParsedLine") -> list[Layer]:
        """Return the layers of a line, given the same line without any parser."""


class ParsedLine:
    """One record. Filtering, counting and display all read it through this class.

    Only a JSON object is parsed at once. Text is parsed when a field is needed from it.
    """

    __slots__ = (
        "_layers",
        "_outermost",
        "_pairs",
        "headers",
        "is_too_deep",
        "json",
        "key",
        "parsers",
        "text",
        "time_ns",
        "topic",
        "value",
    )

    def __init__(
        self,
        topic: str,
        key: bytes | None,
        value: bytes | None,
        headers: Sequence[tuple[str, bytes | None]],
        parsers: LineParsers | None = None,
    ) -> None:
        self.parsers = parsers or None
        self.topic = topic
        self.key = key
        self.value = value or b""
        self.headers = headers
        #: The time in Loki's API. A scan sets it only if its filter needs it.
        self.time_ns: int | None = None
        self.text = visible_text(value.decode("utf-8", "replace")) if value else ""
        #: The value is nested too deeply to be parsed, so it counts as plain text.
        self.is_too_deep = False
        self._layers: list[Layer] | None = None
        self._pairs: tuple[Fields, Fields] | None = None
        try:
            fields = parse_object(self.text)
        except RecursionError:
            fields = None
            self.is_too_deep = True
            self._layers = []
        #: The outermost layer, if the value is a JSON object.
        self.json = None if fields is None else object_layer(fields)
        self._outermost = self.json

    @property
    def outermost(self) -> Layer | None:
        """The first of ``layers``, which is cheaper than all of them."""
        if self._outermost is None and self._layers is None:
            if self.parsers is not None:
                return next(iter(self.layers), None)
            self._outermost = recognize(self.text)
            if self._outermost is None:
                self._layers = []
        return self._outermost

    @property
    def layers(self) -> list[Layer]:
        """The line's layers, the outermost first."""
        if self._layers is not None:
            return self._layers
        if self.parsers is not None:
            self._layers = self.parsers.layers_of(self.without_parsers())
            self._outermost = next(iter(self._layers), None)
        else:
            self._layers = layers_from(self.outermost)
        return self._layers

    @property
    def parser_depth(self) -> int | None:
        """The index in ``layers`` of the layer that a user's parser has found, if there is one."""
        for depth, layer in enumerate(self.layers if self.parsers is not None else ()):
            if type(layer.format) is ParserFormat:
                return depth
        return None

    def without_parsers(self) -> "ParsedLine":
        """Return the line as the built-in formats alone read it."""
        if self.parsers is None or self.is_too_deep:
            return self
        plain = ParsedLine(self.topic, self.key, None, self.headers)
        plain.value = self.value
        plain.text = self.text
        plain.json = self.json
        plain._outermost = self.json
        return plain

    @property
    def own_fields(self) -> Fields:
        """The members of a JSON object that is not a wrapper. They precede all other fields."""
        return self.json.fields if self.json and self.json.format is JSON else {}

    @property
    def free_text(self) -> str:
        """The message of a JSON object, or the whole text of any other line."""
        return (self.json.inner or "") if self.json else self.text

    def pairs(self) -> tuple[Fields, Fields]:
        """Return ``parse_pairs`` for the line's text, or for the text within its JSON."""
        if self._pairs is None:
            text: str | None = self.text
            for layer in self.layers if "{" in self.text else ():
                if layer.format is JSON or (layer.inner_key and layer.format is not LOGFMT):
                    text = layer.inner
            self._pairs = parse_pairs(text) if text else ({}, {})
        return self._pairs

    def messages(self) -> list[str]:
        """Return the innermost message, followed by each text around it."""
        texts = [] if self.json else [self.text]
        texts += [visible_text(layer.inner) for layer in self.layers if layer.inner is not None]
        return texts[::-1]

    def wrapped_objects(self) -> list[str]:
        """Return the inner texts that are JSON objects with a message of their own, as the body of
        an OpenTelemetry record often is."""
        return [
            outer.inner
            for outer, layer in pairwise(self.layers)
            if outer.inner and is_object(layer.format) and layer.inner is not None
        ]

    def message_and_trace(self) -> tuple[str, ...]:
        """Return the two parts of a text's message if a stack trace follows it, or else ``()``."""
        if "\n" not in self.free_text or self.own_fields:
            return ()
        whole = self.messages()[0]
        trace = stack_trace_in(whole)
        if not trace:
            return ()
        message = whole.removesuffix(trace).rstrip()
        return (message, trace) if message else ()

    def texts(self) -> Iterator[str]:
        """Yield the texts in which words are searched: every value of a JSON object or else the
        whole text, the headers except ``labels``, and the values that escapes hide in these."""
        if self.json:
            yield from _values(self.json.fields)
        else:
            yield self.text
        for name, value in self.headers:
            if value and name not in SOURCE_HEADERS and name != STREAM_HEADER:
                yield _decoded(value)
        if _hides_values(self.free_text):
            yield from _values(
                [_spelled_fields(layer) for layer in self.layers if layer is not self.json]
            )
            yield from _values(list(self.pairs()))

    def labels(self) -> list[str]:
        """Return the headers that name the line's source. A word must equal such a value, or
        ``error`` would find every line of error.log."""
        return [_decoded(value) for name, value in self.headers if value and name in SOURCE_HEADERS]

    def names(self) -> set[str]:
        """Return the names under which a query finds the line's fields, except very long ones."""
        names = {name for name, _ in self.headers if name != STREAM_HEADER}
        pending = [("", layer.fields) for layer in self.layers]
        pending.append(("", self.pairs()[0]))
        while pending:
            prefix, fields = pending.pop()
            for key, value in fields.items():
                if len(prefix) + len(key) > _NAME_LENGTH_MAX:
                    continue
                if type(value) is not dict:
                    names.add(prefix + key)
                else:
                    pending.append(("" if prefix + key in NESTED else f"{prefix}{key}.", value))
        return names


class LineField:
    """A field name, which may refer to several places in a record."""

    def __init__(self, name: str) -> None:
        self.name = name
        #: The name and its aliases.
        self.names = (name, *ALIASES.get(name, ()))
        self._last_parts = [name.rpartition(".")[2] for name in self.names]
        #: A text in which a pair or a member has the field contains one of these.
        self.naming_texts = (*dict.fromkeys(self._last_parts), "\\", BYTES_KEY)
        self._names_and_keys = [(name, _first_keys(name)) for name in self.names]
        #: An object without any of these keys lacks the field.
        self.keys = {key for _, keys in self._names_and_keys for key in keys}
        self.header_names = {name.removeprefix(_HEADERS) for name in self.names}
        self.header_names.discard(STREAM_HEADER)
        if name == _EXCEPTION:
            self.header_names.remove(STACK_KEY)
        self._headers_beside_value = self.header_names & {name.removeprefix(_HEADERS)}
        self._literals = {literal for names, literal in _FIELDS_AND_LITERALS if name in names}
        #: The literals of the formats that have the field without spelling its value.
        self.decoding_literals = sorted(
            {each.literal.encode() for each in _DECODED_FIELDS.values() if each.name == name}
        )

    @property
    def is_level(self) -> bool:
        """True if the field holds the name of a severity level."""
        return self._last_parts[0] in ("level", "severity", "levelname")

    @property
    def is_in_record(self) -> bool:
        """True if the field's values are part of the stored record."""
        return self.name != _TOPIC

    @property
    def is_only_found_by_name(self) -> bool:
        """True if all values come from members, pairs and headers with one of the field's names."""
        return self.name not in (_KEY, MESSAGE, _TOPIC, _EXCEPTION)

    @property
    def is_in_formats(self) -> bool:
        """True if some format has the field without spelling its name."""
        return bool(self._literals)

    @property
    def stored_names(self) -> Sequence[str]:
        """A record with the field has one of these or of ``format_literals``. Empty: not known."""
        return (
            () if self.name in (_KEY, MESSAGE, _TOPIC) or "" in self._literals else self._last_parts
        )

    @property
    def format_literals(self) -> Sequence[bytes]:
        """The literals of the formats that have the field without spelling its name."""
        return sorted(literal.encode() for literal in self._literals if literal)

    def locate_in(self, fields: Fields, *, every_alias: bool = False) -> list[Located]:
        """Return the field's values in a layer. After nulls or objects, the next alias applies."""
        roots: list[tuple[Any, tuple[str, ...]]] = []
        if not self.keys.isdisjoint(fields):
            roots.append((fields, ()))
        for key in NESTED:
            nested = fields.get(key)
            if nested and not (type(nested) is dict and self.keys.isdisjoint(nested)):
                roots.append((nested, (key,)))
        body = fields.get(MESSAGE)
        if type(body) is dict:  # a structured body of OTLP
            roots.append((body, (MESSAGE,)))
        found: list[Located] = []
        for name, keys in self._names_and_keys if roots else ():
            for root, path in roots:
                if type(root) is not dict or not root.keys().isdisjoint(keys):
                    values = _locate_in(root, path, name)
                    found += _stack_traces(values) if name == STACK_KEY != self.name else values
            if found and not every_alias and _has_value(found):
                break
        return found

    def locate_in_envelope(self, line: ParsedLine, *, has_own_value: bool = False) -> list[Located]:
        """Return the field's values in the record's key and headers."""
        found: list[Located] = []
        if self.name == _KEY and line.key is not None:
            found.append((_decoded(line.key), ()))
        wanted = self._headers_beside_value if has_own_value else self.header_names
        for header, value in line.headers:
            if header in wanted and value is not None:
                found.append((_decoded(value), ()))
        return found

    def locate_in_pairs(self, line: ParsedLine) -> list[Located]:
        """Return the field's values among the pairs in the line's text."""
        if not self.may_be_named_in(line.free_text):
            return []
        pairs, readings = line.pairs()
        return self.locate_in(pairs) or self.locate_in(readings)

    def locate_at_sender(self, line: ParsedLine) -> list[Located]:
        """Return the values of a syslog message, except for pairs. Other lines have none."""
        if not any(layer.format.names_sender for layer in line.layers):
            return []
        layers = [layer for layer in by_precedence(line.layers) if layer.format is not LOGFMT]
        found = [located for layer in layers for located in self.locate_in(layer.fields)]
        return found if _has_value(found) else self.locate_in_envelope(line)

    def may_be_named_in(self, text: str) -> bool:
        """False if neither a pair nor JSON within a line's free text can have the field."""
        if "=" not in text and "{" not in text:
            return False
        for part in self.naming_texts:  # noqa: SIM110 (a generator takes three times as long)
            if part in text:
                return True
        return False

    def _locate(self, line: ParsedLine, *, every_reading: bool) -> list[Located]:
        if self.name == _TOPIC:
            return [(line.topic, ())]
        own = line.own_fields
        found = self.locate_in(own) if own else []
        is_named = self.may_be_named_in(line.free_text)
        may_replace_sender = is_named and self.name == HOST and not every_reading
        if may_replace_sender and (at_sender := self.locate_at_sender(line)):
            return at_sender
        # Most texts cannot add a value, and need not be parsed.
        if (
            is_named
            or (line.json and not own)
            or (self._literals and not _has_value(found))
            or self._is_from_parser(line)
        ):
            for layer in by_precedence(line.layers)[bool(own) :]:
                values = self.locate_in(layer.fields)
                found += values
                if values and layer.format is LOGFMT and not every_reading:
                    is_named = False  # These are the exact values of the same pairs.
        if self.name == _EXCEPTION and not _has_value(found):
            found += [(trace, ()) for trace in map(stack_trace_in, line.messages()[:1]) if trace]
        envelope: list[Located] = []
        if line.headers or line.key is not None:
            # A pair in a sentence, such as "connecting to host=db", does not override a header.
            has_own_value = _has_value(found)
            if every_reading or not (has_own_value and self.name in SOURCE_HEADERS):
                envelope = self.locate_in_envelope(line, has_own_value=has_own_value)
        if is_named and not self._ignores_pairs(line, found + envelope):
            pairs, readings = line.pairs()
            found += self.locate_in(pairs)
            if readings and (every_reading or not found):
                found += self.locate_in(readings)
        return found + envelope

    def _ignores_pairs(self, line: ParsedLine, supplied: list[Located]) -> bool:
        """A request for ``/?status=200`` must not give an access line a second status."""
        if not supplied or not any(layer.format.quotes_request for layer in line.layers):
            return False
        zeros = ZERO_IDS.get(self.name)
        present = [(value, path) for value, path in supplied if value != zeros]
        return self.is_only_found_by_name and _has_value(present)

    def _is_from_parser(self, line: ParsedLine) -> bool:
        if line.parsers is None or line.parsers.field_names.isdisjoint(self.names):
            return False
        depth = line.parser_depth
        return depth is not None and not line.layers[depth].fields.keys().isdisjoint(self.names)

    def first_text(self, line: ParsedLine) -> str | None:
        """Return the field's first value other than null."""
        for value, _ in self._locate(line, every_reading=False):
            if value is not None and type(value) is not dict:
                return as_text(value)
        return None

    def texts(self, line: ParsedLine) -> list[str]:
        """Return every text that a query compares, the line's own values before the headers."""
        found = self._locate(line, every_reading=True)
        if self.name != MESSAGE:
            return _texts_of(found, line)
        # A JSON line has the same message with a wrapper as without one.
        objects = line.wrapped_objects()
        visible_objects = list(map(visible_text, objects))
        messages = [text for text in line.messages() if text not in visible_objects]
        found = [(value, path) for value, path in found if path == () or value not in objects]
        return [*line.message_and_trace()[:1], *messages, *_texts_of(found, line)]

    def enclosing_text(self, line: ParsedLine) -> str | None:
        """Return a text that contains each of ``texts``, without parsing the line's inner layers.
        Returns None if those layers may decode their values."""
        if self.decoding_literals:
            return None
        text = line.free_text
        if self.name == _TOPIC or _hides_values(text) or "\x1b" in text or "#033" in text:
            return None
        found = self.locate_in(line.json.fields) if line.json else []
        if line.headers or line.key is not None:
            found += self.locate_in_envelope(line)
        own = [
            as_text(value) for value, _ in found if value is not text and type(value) is not dict
        ]
        return "\0".join([text, *own])

    def shown_texts(self, line: ParsedLine) -> list[str]:
        """Return the distinct values under which a line is counted."""
        if self.name == MESSAGE and (messages := line.message_and_trace() or line.messages()):
            return [messages[0]]
        found = self._locate(line, every_reading=False)
        return list({as_text(value): 0 for value, _ in found if type(value) is not dict})

    def exists(self, line: ParsedLine) -> bool:
        """True if the field has a value other than null."""
        if self.name == MESSAGE and (line.json is None or line.json.inner is not None):
            return True
        absent = (None, ZERO_IDS.get(self.name))
        return any(value not in absent for value, _ in self._locate(line, every_reading=True))


def as_text(value: str | int | None) -> str:
    """Return a value as the text that a query compares."""
    return value if isinstance(value, str) else "null" if value is None else str(value).lower()


def without_surrogates(text: str) -> str:
    """Replace the lone surrogates that JSON allows but UTF-8 does not."""
    return text if text.isascii() else text.encode("utf-8", "replace").decode()


def _texts_of(found: list[Located], line: ParsedLine) -> list[str]:
    texts = [as_text(value) for value, _ in found if type(value) is not dict]
    if "\\" in line.text:  # Readers do not see a line break at the end of a value.
        texts += [text.rstrip("\r\n") for text in texts if text.endswith("\n")]
    return texts


def _first_keys(name: str) -> list[str]:
    """Return the keys with which the path to a name may begin."""
    return [name[:end] for end, character in enumerate(f"{name}.") if character == "."]


def _hides_values(text: str) -> bool:
    """True if a text may have escapes, or a message that journald wrote as an array of bytes."""
    return "\\" in text or BYTES_KEY in text


def _spelled_fields(layer: Layer) -> Fields:
    """Omit a decoded field, because a word finds only the text that a line contains."""
    decoded = _DECODED_FIELDS.get(layer.format.name)
    if decoded is None:
        return layer.fields
    return {name: value for name, value in layer.fields.items() if name != decoded.name}


def _values(root: Any) -> Iterator[str]:
    pending = [root]
    while pending:
        value = pending.pop()
        if isinstance(value, str):
            yield value
        elif type(value) is dict:
            pending += value.values()
        elif isinstance(value, list):
            pending += value
        else:
            yield as_text(value)


def _stack_traces(found: list[Located]) -> list[Located]:
    return [(value, path) for value, path in found if type(value) is str and stack_trace_in(value)]


def _has_value(found: list[Located]) -> bool:
    for value, _ in found:  # noqa: SIM110 (a generator takes three times as long)
        if value is not None and type(value) is not dict:
            return True
    return False


def _locate_in(root: Any, root_path: tuple[str, ...], name: str) -> list[Located]:
    """Return the values with a name. A dot separates two keys or is part of a key. An array stands
    for each of its elements."""
    if "." not in name and type(root) is dict:  # The usual case needs no stack.
        if name not in root:
            return []
        own = root[name]
        if not isinstance(own, list):
            return [(own, (*root_path, name))]
        if type(own) is RepeatedValues and not any(map(isinstance, own, repeat(list))):
            return [(own[0], (*root_path, name)), *zip(own[1:], repeat(None))]
    found = []
    pending: list[tuple[Any, Path, str | None]] = [(root, root_path, name)]
    while pending:
        value, path, rest = pending.pop()
        if type(value) is RepeatedValues:
            pending += [(element, None, rest) for element in reversed(value[1:])]
            pending.append((value[0], path if rest is None else None, rest))
        elif type(value) is list:
            pending += [(element, None, rest) for element in reversed(value)]
        elif rest is None:
            found.append((value, path))
        elif type(value) is dict:
            dot = -1
            while (dot := rest.find(".", dot + 1)) >= 0:
                key = rest[:dot]
                if key in value:
                    pending.append((value[key], _extended(path, key), rest[dot + 1 :]))
            if rest in value:
                pending.append((value[rest], _extended(path, rest), None))
    return found


def _extended(path: Path, key: str) -> Path:
    return None if path is None else (*path, key)


def _decoded(data: bytes) -> str:
    return data.decode("utf-8", "replace")
