"""A record as a query sees it: its text, and the values of its fields."""

import json
import re
from collections.abc import Iterator, Sequence
from typing import Any

from millstream._search.deep_json import decode_json
from millstream._search.schema import ALIASES, NESTED, PAIR

# Numbers stay as they were written, so the text that a query matches also occurs in the raw record.
_JSON = json.JSONDecoder(parse_int=str, parse_float=str, parse_constant=str, strict=False)
_WORDS: dict[Any, str] = {True: "true", False: "false", None: "null"}
_PAIR = re.compile(PAIR)
_HEADERS = "headers."
_KEY = "key"
_MESSAGE = "message"
_TOPIC = "@topic"


class Line:
    """One record. Its value is parsed when the line is created."""

    __slots__ = ("document", "headers", "is_too_deep", "key", "text", "topic")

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
        #: None if the value is not a JSON object.
        self.document: dict[str, Any] | None = None
        #: The value is nested too deeply to be parsed, so a query sees it as plain text.
        self.is_too_deep = False
        if self.text.lstrip()[:1] == "{":
            try:
                self.document = decode_json(_JSON, self.text)
            except RecursionError:
                self.is_too_deep = True
            except ValueError:
                pass

    def texts(self) -> Iterator[str]:
        """Yield every value in the JSON object, or the whole text of any other record."""
        if self.document is None:
            yield self.text
            return
        pending: list[Any] = [self.document]
        while pending:
            value = pending.pop()
            if type(value) is str:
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
        if self.name in (_KEY, _MESSAGE, _TOPIC):
            return ()
        return [name.rpartition(".")[2] for name in self._names]

    def texts(self, line: Line) -> list[str]:
        """Return the field's values as text, except for objects."""
        for name in self._names:
            if texts := [_as_text(one) for one in _values(line, name) if type(one) is not dict]:
                return texts
        return [line.text] if self.name == _MESSAGE and line.document is None else []

    def exists(self, line: Line) -> bool:
        """True if the field has a value other than null."""
        if self.name == _MESSAGE and line.document is None:
            return True
        return any(one is not None for name in self._names for one in _values(line, name))


def _values(line: Line, name: str) -> list[Any]:
    if name == _TOPIC:
        return [line.topic]
    if (document := line.document) is None:
        found = [one or other for key, one, other in _PAIR.findall(line.text) if key == name]
    else:
        found = _at_path(document, name)
        for nested in NESTED:
            if nested in document:
                found += _at_path(document[nested], name)
        if type(body := document.get(_MESSAGE)) is dict:  # a structured body of OTLP
            found += _at_path(body, name)
    if name == _KEY and line.key is not None:
        found.append(_decoded(line.key))
    if line.headers:
        wanted = name.removeprefix(_HEADERS)
        found += [_decoded(one) for key, one in line.headers if key == wanted and one is not None]
    return found


def _at_path(root: Any, path: str) -> list[Any]:
    """Return the values at a path. A dot separates two names or is part of a name. An array stands
    for each of its elements."""
    found = []
    pending: list[tuple[Any, str | None]] = [(root, path)]
    while pending:
        value, rest = pending.pop()
        if type(value) is list:
            pending += [(element, rest) for element in reversed(value)]
        elif rest is None:
            found.append(value)
        elif type(value) is dict:
            dot = -1
            while (dot := rest.find(".", dot + 1)) >= 0:
                if rest[:dot] in value:
                    pending.append((value[rest[:dot]], rest[dot + 1 :]))
            if rest in value:
                pending.append((value[rest], None))
    return found


def _as_text(value: Any) -> str:
    return value if type(value) is str else _WORDS[value]


def _decoded(data: bytes) -> str:
    return data.decode("utf-8", "replace")
