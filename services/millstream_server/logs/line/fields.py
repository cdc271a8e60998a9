"""A record as a log line, and the places in which the name of a field is looked up."""

from collections.abc import Iterator, Sequence
from typing import Any

from millstream_server.logs.line.formats import parse_plain_text, parse_structured

#: The objects whose fields are also found by their bare names.
NESTED = ("attributes", "extra")
#: The names that other senders use for the core fields. They apply if a line lacks the field.
ALIASES = {
    "message": ("event", "msg"),
    "level": ("severity", "levelname", "log.level"),
    "service": ("service.name",),
    "host": ("host.name", "hostname"),
    "pid": ("process.pid",),
    "exception": ("exception.stacktrace", "exc_info"),
}
MESSAGE = "message"
_HEADERS = "headers."
_KEY = "key"
_TOPIC = "@topic"
_WORDS: dict[Any, str] = {True: "true", False: "false", None: "null"}

#: The keys that lead to a value in ``Line.fields``. The path is empty for a value from elsewhere in
#: the record, such as a header, and None for a value within an array.
Path = tuple[str, ...] | None
Located = tuple[Any, Path]


class Line:
    """One record. Filtering, counting and display all read it through this class."""

    __slots__ = ("_fields", "headers", "is_structured", "is_too_deep", "key", "text", "topic")

    def __init__(
        self,
        topic: str,
        key: bytes | None,
        value: bytes | None,
        headers: Sequence[tuple[str, bytes | None]],
    ) -> None:
        self.topic = topic
        self.key = key
        self.headers = headers
        self.text = _decoded(value or b"")
        #: The value is nested too deeply to be parsed, so it counts as plain text.
        self.is_too_deep = False
        try:
            self._fields = parse_structured(self.text)
        except RecursionError:
            self._fields, self.is_too_deep = None, True
        #: The fields hold the whole content of the line. Otherwise, the line is plain text.
        self.is_structured = self._fields is not None

    @property
    def fields(self) -> dict[str, Any]:
        """The fields of the value. A search for words in plain text never has to parse them."""
        if self._fields is None:
            self._fields = parse_plain_text(self.text)
        return self._fields

    def texts(self) -> Iterator[str]:
        """Yield every value of a structured line, or the whole text of any other line."""
        pending: list[Any] = [self._fields if self.is_structured else self.text]
        while pending:
            value = pending.pop()
            if isinstance(value, str):
                yield value
            elif type(value) is dict:
                pending += value.values()
            elif type(value) is list:
                pending += value
            else:
                yield _WORDS[value]


class Field:
    """A field name, which may refer to several places in a record."""

    def __init__(self, name: str) -> None:
        self.name = name
        self._names = (name, *ALIASES.get(name, ()))

    @property
    def is_level(self) -> bool:
        """True if the field holds the name of a severity level."""
        return self.name.rpartition(".")[2] in ("level", "severity", "levelname")

    @property
    def is_in_record(self) -> bool:
        """True if the field's values are part of the stored record."""
        return self.name != _TOPIC

    @property
    def stored_names(self) -> Sequence[str]:
        """Texts of which a record contains at least one if it has the field. Empty: not known."""
        if self.name in (_KEY, MESSAGE, _TOPIC):
            return ()
        return [name.rpartition(".")[2] for name in self._names]

    def locate(self, line: Line) -> list[Located]:
        """Return the field's values, except for objects. After nulls, the next alias applies."""
        found, has_value = [], False
        for name in self._names:
            for located in _locate(line, name):
                if type(located[0]) is not dict:
                    found.append(located)
                    has_value |= located[0] is not None
            if has_value:
                break
        return found

    def first_text(self, line: Line) -> str | None:
        """Return the field's first value other than null."""
        for value, _ in self.locate(line):
            if value is not None:
                return as_text(value)
        return None

    def texts(self, line: Line) -> list[str]:
        """Return the field's values as text. Plain text without a message is its own message."""
        if found := self.locate(line):
            return [as_text(value) for value, _ in found]
        return [line.text] if self.name == MESSAGE and not line.is_structured else []

    def exists(self, line: Line) -> bool:
        """True if the field has a value other than null."""
        if self.name == MESSAGE and not line.is_structured:
            return True
        return any(value is not None for name in self._names for value, _ in _locate(line, name))


def as_text(value: str | bool | None) -> str:
    """Return a value as the text that a query compares."""
    return value if isinstance(value, str) else _WORDS[value]


def without_surrogates(text: str) -> str:
    """Replace the lone surrogates that JSON allows but UTF-8 does not."""
    return text if text.isascii() else text.encode("utf-8", "replace").decode()


def _locate(line: Line, name: str) -> list[Located]:
    if name == _TOPIC:
        return [(line.topic, ())]
    fields = line.fields
    found = _locate_in(fields, (), name)
    for nested in NESTED:
        if nested in fields:
            found += _locate_in(fields[nested], (nested,), name)
    if type(body := fields.get(MESSAGE)) is dict:  # a structured body of OTLP
        found += _locate_in(body, (MESSAGE,), name)
    if name == _KEY and line.key is not None:
        found.append((_decoded(line.key), ()))
    if line.headers:
        wanted = name.removeprefix(_HEADERS)
        for header, value in line.headers:
            if header == wanted and value is not None:
                found.append((_decoded(value), ()))
    return found


def _locate_in(root: Any, root_path: tuple[str, ...], name: str) -> list[Located]:
    """Return the values with a name. A dot separates two keys or is part of a key. An array stands
    for each of its elements."""
    if "." not in name and type(root) is dict:  # The usual case needs no stack.
        if name not in root:
            return []
        if type(root[name]) is not list:
            return [(root[name], (*root_path, name))]
    found = []
    pending: list[tuple[Any, Path, str | None]] = [(root, root_path, name)]
    while pending:
        value, path, rest = pending.pop()
        if type(value) is list:
            pending += [(element, None, rest) for element in reversed(value)]
        elif rest is None:
            found.append((value, path))
        elif type(value) is dict:
            dot = -1
            while (dot := rest.find(".", dot + 1)) >= 0:
                if (key := rest[:dot]) in value:
                    pending.append((value[key], _extended(path, key), rest[dot + 1 :]))
            if rest in value:
                pending.append((value[rest], _extended(path, rest), None))
    return found


def _extended(path: Path, key: str) -> Path:
    return None if path is None else (*path, key)


def _decoded(data: bytes) -> str:
    return data.decode("utf-8", "replace")
