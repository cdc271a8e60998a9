"""Finds the fields in a sample of lines, for ``detected_fields``. No I/O.

Grafana builds queries from the result, such as ``| json | took_ms > 5``. A field must therefore
have exactly the name and the values that LogQL's parser gives it. Millstream's own listing of
fields cannot serve here, because it unwraps envelopes, parses more formats and knows aliases.
"""

import math
import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

from millstream_server.logs.fields.loki.streams import DETECTED_LEVEL, EXTRACTED, sanitized
from millstream_server.logs.fields.parsing.json_object import RepeatedValues, parse_object
from millstream_server.search.logql.pipeline.parsers import extract_json, extract_logfmt
from millstream_server.search.logql.pipeline.processed import ERROR, ERROR_DETAILS, ProcessedLine
from millstream_server.search.logql.syntax import tree
from millstream_server.search.logql.units import convert, parse_number
from millstream_server.search.results.log_entries import LogEntry

#: A longer line is not parsed, because that would stall the broker's event loop.
LINE_LENGTH_MAX = 128 * 1024
_INTEGER = re.compile(r"[+-]?[0-9]{1,19}")

KeyPath = tuple[str, ...]


def _is_finite(text: str) -> bool:
    number = parse_number(text)
    return number is not None and math.isfinite(number)


# The narrowest type comes first. Grafana applies `unwrap` to the numeric ones.
_TYPE_TESTS: dict[str, Callable[[str], object]] = {
    "int": _INTEGER.fullmatch,
    "float": _is_finite,
    "boolean": lambda text: text.lower() in ("true", "false"),
    "duration": lambda text: convert(text, "duration") is not None,
    "bytes": lambda text: convert(text, "bytes") is not None,
}


class DetectedField:
    """The values of one field, and the parsers that find it."""

    def __init__(self) -> None:
        self.values: set[str] = set()
        #: Empty if a query needs no parser, as for structured metadata.
        self.parsers: set[str] = set()
        #: The keys that lead to the field in a JSON line.
        self.json_path: KeyPath = ()
        self._possible_types = list(_TYPE_TESTS)

    @property
    def type(self) -> str:
        """The narrowest type that fits every value."""
        return self._possible_types[0] if self._possible_types else "string"

    def add(self, value: str) -> None:
        """Add the value of one line."""
        if value not in self.values:
            self.values.add(value)
            self._possible_types = [
                name for name in self._possible_types if _TYPE_TESTS[name](value)
            ]


class FieldDetector:
    """Collects the first ``limit`` fields that it sees, or only the one named ``wanted``."""

    def __init__(self, limit: int, wanted: str | None = None) -> None:
        self._limit = limit
        self._wanted = wanted
        self._omits_fields = False
        self._long_line_count = 0
        self.fields: dict[str, DetectedField] = {}

    def add(self, entry: LogEntry) -> None:
        """Add the fields of a line."""
        if level := entry.stream.get(DETECTED_LEVEL):
            self._add_value(DETECTED_LEVEL, level)
        for name, value in entry.metadata.items():
            self._add_value(name, value)
        line = ProcessedLine(entry.line, entry.stream, entry.metadata)
        if len(entry.line) > LINE_LENGTH_MAX:
            self._long_line_count += 1
        else:
            self._add_parsed(line)
        # These come from the stages of the query, and from the parsers of the topic.
        for name, value in entry.parsed.items():
            if name not in line.parsed:
                self._add_value(name, value)

    def warnings(self) -> list[str]:
        """Return the reasons why fields of the added lines may be missing."""
        warnings = []
        if self._omits_fields:
            warnings.append(f"The lines have more than {self._limit:,} fields. Raise the limit.")
        if self._long_line_count:
            warnings.append(
                f"Lines with more than {LINE_LENGTH_MAX:,} characters were not searched for "
                f"fields. The sample has {self._long_line_count:,} of them."
            )
        return warnings

    def _add_parsed(self, line: ProcessedLine) -> None:
        members = None
        with suppress(RecursionError):
            members = parse_object(line.text)
        if members is None:
            extract_logfmt(tree.Logfmt(), line)
        else:
            line.members = members
            extract_json(tree.Json(), None, line)
        paths = None
        for name, value in line.parsed.items():
            field = self._add_value(name, value)
            if field is None:
                continue
            field.parsers.add("logfmt" if members is None else "json")
            if members is not None and not field.json_path and ERROR not in line.parsed:
                paths = paths or _paths_by_label(members, line)
                field.json_path = paths.get(name, ())

    def _add_value(self, name: str, value: str) -> DetectedField | None:
        """Return the field, unless it is omitted."""
        if not value or name in (ERROR, ERROR_DETAILS) or self._wanted not in (None, name):
            return None
        if name not in self.fields:
            if len(self.fields) >= self._limit:
                self._omits_fields = True
                return None
            self.fields[name] = DetectedField()
        field = self.fields[name]
        field.add(value)
        return field


def _paths_by_label(members: dict[str, Any], line: ProcessedLine) -> dict[str, KeyPath]:
    """Return the keys that ``| json`` has joined into the name of each label."""
    paths: dict[str, KeyPath] = {}
    for path in _leaf_paths(members):
        name = sanitized("_".join(path))
        while name in line.stream or name in line.metadata:
            name += EXTRACTED
        paths.setdefault(name, path)
    return paths


def _leaf_paths(members: dict[str, Any]) -> Iterator[KeyPath]:
    pending: list[tuple[KeyPath, Any]] = [((), members)]
    while pending:
        path, found = pending.pop()
        value = found[0] if type(found) is RepeatedValues else found
        if type(value) is dict:
            pending += [((*path, key), value[key]) for key in reversed(value)]
        elif value not in (None, "") and type(value) is not list:
            yield path
