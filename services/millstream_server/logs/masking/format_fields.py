"""Finds the fields that a line has without spelling their names, such as nginx's ``client``.

The parser says which format each layer has. That format's pattern then gives the position of the
field in the layer's text, and that text is looked up in the record, level by level of escapes.
"""

import re
from collections.abc import Iterator, Sequence
from functools import cache
from typing import Any

from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.parsing.json_access import requests_in
from millstream_server.logs.fields.parsing.keys import BYTES_KEY, MESSAGE
from millstream_server.logs.fields.parsing.layers import ABSENT_VALUES, Layer
from millstream_server.logs.formats.headers import Headers
from millstream_server.logs.formats.rows import PATTERN_FLAGS, ParserFormat, TextFormat
from millstream_server.logs.formats.table import ACCESS_FORMATS, TEXT_FORMATS
from millstream_server.logs.formats.text import visible_text, with_plain_spaces
from millstream_server.logs.masking.byte_arrays import ByteArray
from millstream_server.logs.masking.escapes import (
    BACKSLASHES,
    COLOURS,
    LEVELS_MAX,
    Unescaped,
)
from millstream_server.logs.masking.expressions import Span, compile_hint
from millstream_server.logs.masking.findings import Finding, findings_at, in_source, shifted
from millstream_server.logs.masking.literal_layers import literal_layers
from millstream_server.logs.parsers.matching.parser_set import ParserSet

_BYTE_ARRAY = re.compile(rb'"%s"\s*+:\s*+(\[[0-9,\s]*+\])' % BYTES_KEY.encode())
_INVALID = re.compile("[\ufffd\ud800-\udfff]")
_PATH = "path"
_ANY_TEXT = "(?s:.)"


class FormatFields:
    """The named fields of a mask that some built-in format or some parser of a topic supplies."""

    def __init__(self, fields: Sequence[str], parsers: ParserSet) -> None:
        self._names = {field.lower() for field in fields}
        self._parsers = parsers
        literals = {row.literal for row in TEXT_FORMATS if self._names & set(row.groups.values())}
        if _PATH in self._names:
            literals.update(row.literal for row in ACCESS_FORMATS)
        if MESSAGE in self._names or self._names & set(map(str.lower, parsers.field_names)):
            literals.add("")
        #: An RE2 expression that matches each value with such a field. None if there are none.
        self.hint: Any = _hint_for(literals) if literals else None

    def find(self, value: bytes, headers: Headers) -> list[Finding]:
        """Return the fields in a record's value."""
        # One character for each invalid byte keeps the positions.
        valid = value.decode(errors="surrogateescape").encode(errors="replace")
        line = ParsedLine("", None, valid, headers, self._parsers)
        findings = self._in_layers(valid, line.text, line.layers)
        writes_json = any(rule.writes_json for rule in self._parsers.compiled)
        if writes_json or any(layer.is_repaired for layer in line.layers):
            findings += self._in_layers(valid, line.text, literal_layers(line, self._parsers))
        return findings

    def _in_layers(self, valid: bytes, line_text: str, layers: list[Layer]) -> list[Finding]:
        findings = []
        outer_text = text = line_text
        for layer in layers:
            text = outer_text if layer.divides_object else text
            spans = list(self._spans_in(layer, text))
            inner = visible_text(layer.inner or "")
            # A message with a name is masked like any other member or pair.
            if MESSAGE in self._names and layer is layers[-1] and not layer.inner_key:
                start = text.rfind(inner)
                spans += [(start, start + len(inner))] if inner and start >= 0 else []
            if spans:
                findings += _in_layer(valid, text, spans)
            if _PATH in self._names and layer.implied and _PATH in layer.implied:
                findings += _implied_paths(valid, layer)
            outer_text, text = text, inner
        if MESSAGE in self._names and not layers:
            findings += _in_layer(valid, line_text, [(0, len(line_text))])
        return findings

    def _spans_in(self, layer: Layer, text: str) -> Iterator[Span]:
        """Yield the positions of the fields in the text of a layer."""
        names = [name for name in layer.fields if name.lower() in self._names]
        if layer.divides_object and MESSAGE in self._names:  # Escapes may hide its text.
            names.append(MESSAGE)
        if not names:
            return
        if isinstance(layer.format, ParserFormat):
            [rule] = (
                each for each in self._parsers.compiled if each.format.name == layer.format.name
            )
            data = _encoded(text)
            for name, (start, end) in (rule.spans_in(data) or {}).items():
                if name in names:
                    yield _characters(data[:start]), _characters(data[:end])
        elif isinstance(layer.format, TextFormat):
            pattern, groups = _compiled(layer.format.name)
            found = pattern.match(with_plain_spaces(text) if layer.is_repaired else text)
            for group, name in groups:
                if found and name in names and found[group] not in ABSENT_VALUES:
                    yield found.span(group)


def _implied_paths(value: bytes, layer: Layer) -> Iterator[Finding]:
    """Find the path in each request of an access line in JSON."""
    for row in ACCESS_FORMATS:
        for _, found in requests_in(row, layer.fields):
            start, end = found.span(_PATH)
            yield from _in_layer(value, f'"{found.string}"', [(start + 1, end + 1)])


@cache
def _compiled(format_name: str) -> tuple[re.Pattern[str], list[tuple[str, str]]]:
    [row] = (row for row in TEXT_FORMATS if row.name == format_name)
    return re.compile(row.pattern, PATTERN_FLAGS), list(row.groups.items())


def _hint_for(literals: set[str]) -> Any:
    """A literal is in lower case, and has a 0 for any digit. Escapes may hide it."""
    expressions = [
        "".join("[0-9]" if byte == ord("0") else rf"\x{byte:02x}" for byte in literal.encode())
        or _ANY_TEXT
        for literal in sorted(literals)
    ]
    hidden = rf"\\u00|\\t|\x1b|#033|\xc2\xa0|\xe2\x80\xaf|\\u202[fF]|{BYTES_KEY}"
    return compile_hint(f"(?i:{'|'.join(expressions)})|{hidden}")


def _located(text: bytes, needle: bytes, spans: list[Span], depth: int = 0) -> list[Finding]:
    """Return the findings for some parts of a needle, wherever a text spells the needle."""
    starts = []
    position = 0
    while (start := text.find(needle, position)) >= 0:
        starts.append(start)
        position = start + len(needle)
    if starts or depth == LEVELS_MAX:
        return findings_at(
            text, [(at + first, at + last) for at in starts for first, last in spans]
        )
    if (found := _BYTE_ARRAY.search(text)) and (array := ByteArray.of(found[1])):
        findings = _located(array.text, needle, spans, depth + 1)
        return shifted(array.in_source(findings), found.start(1))
    for notation in (COLOURS, BACKSLASHES):
        if notation.escape.search(text):
            level = Unescaped(text, notation)
            return in_source(_located(level.text, needle, spans, depth + 1), level)
    return []


def _in_layer(value: bytes, text: str, spans: list[Span]) -> list[Finding]:
    """Return the findings in a record's value for some parts of a layer's text."""
    # The parser has replaced the invalid bytes within escapes, so the record lacks the rest.
    invalid = _INVALID.search(text, max(end for _, end in spans))
    needle = _encoded(text[: invalid.start()] if invalid else text)
    sizes = [(len(_encoded(text[:start])), len(_encoded(text[:end]))) for start, end in spans]
    return _located(value, needle, sizes) if needle else []


def _encoded(text: str) -> bytes:
    return text.encode(errors="replace")


def _characters(data: bytes) -> int:
    return len(data.decode(errors="replace"))
