r"""Finds the secrets of one mask in a text, within any wrappers and escapes.

Take Docker's ``{"log":"GET /?to=ann%40example.com {\"pin\":1234}\n"}``. The text is JSON, so each
string in it is decoded and searched as a text of its own. That text has a plain part and another
object. The plain part is searched again without its percent-encoding, which shows the address. In
the object, the field ``pin`` has a number, whose replacement needs quotes. On the way back, each
level maps the positions to its own source, and escapes those quotes. No replacement thus crosses a
token or an escape of JSON, and all other bytes stay.

Shapes, such as that of an address, are searched only in the text without any escapes, because
``\nann@example.com`` would otherwise lose its line break. Regular expressions are searched at
every level. A pair is read only at the first level that shows it, because ``pin=a%26b&c=d`` shows
the end of its value only while encoded. A quoted text with a pair is a level too, like a string.

Each level reads every byte a fixed number of times, and the levels are limited.
"""

import re
from bisect import bisect_right
from collections.abc import Iterator
from functools import lru_cache
from operator import itemgetter
from typing import Any

from millstream_server.logs.fields.parsing.keys import BYTES_KEY
from millstream_server.logs.masking import json_text
from millstream_server.logs.masking.annotated_variables import ARROW_HINT, annotated_variables
from millstream_server.logs.masking.byte_arrays import ByteArray
from millstream_server.logs.masking.detectors import DETECTORS
from millstream_server.logs.masking.enclosures import assigned_name, enclosures_in
from millstream_server.logs.masking.escapes import (
    BACKSLASH_START,
    BACKSLASHES,
    HIDING_ESCAPE,
    LEVELS_MAX,
    Unescaped,
    fully_unescaped,
    unescaped,
    without_controls,
    without_entities,
)
from millstream_server.logs.masking.expressions import (
    Span,
    compile_expression,
    compile_hint,
    replaced_spans,
    span_at,
    without_anchors,
)
from millstream_server.logs.masking.findings import Finding, findings_at, in_source, shifted
from millstream_server.logs.masking.json_text import QUOTE
from millstream_server.logs.masking.listed_pairs import listed_value_start
from millstream_server.logs.masking.named_values import EMPTY_VALUE, READINGS_MAX, named_values
from millstream_server.logs.masking.names import MaskedNames
from millstream_server.logs.masking.table import NAMES

_BYTES_KEY = BYTES_KEY.encode()
_NUMERIC = re.compile(rb"[0-9.]++")
_NAME_BYTES_MAX = 32


class SecretFinder:
    """The compiled detectors, fields and regular expressions of a mask."""

    def __init__(
        self, detectors: tuple[str, ...], fields: tuple[str, ...], regexes: tuple[str, ...]
    ) -> None:
        chosen = [DETECTORS[name] for name in detectors]
        self._shapes = [each.find for each in chosen if not each.is_delimited]
        self._delimited = [each.find for each in chosen if each.is_delimited]
        self._copies = [each.find_copies for each in chosen if each.find_copies]
        self._json_searches = [each.find_in_json for each in chosen if each.find_in_json]
        self._regexes = list(map(compile_expression, regexes))
        self.names = MaskedNames(fields, [row for row in NAMES if row.detector in detectors])
        name_hints = [self.names.hint, ARROW_HINT] if self.names.hint else []
        syntax_hints = [*name_hints, *(each.hint for each in chosen if each.is_delimited)]
        self._syntax_hint = compile_hint("|".join(syntax_hints))
        self._regex_finder = finder_for((), (), regexes) if regexes and self.names.hint else None
        #: True if no secret depends on a name, a quote or a user's expression.
        self.has_only_shapes = not (self._delimited or regexes or self.names.hint)
        built_in = [HIDING_ESCAPE, *name_hints, *(each.hint for each in chosen)]
        if regexes:
            built_in.append(BACKSLASH_START)
        #: RE2 expressions, of which one matches each text with a secret, and any text around it.
        self.hints: list[Any] = [
            compile_hint("|".join(filter(None, built_in))),
            *(compile_expression(without_anchors(each), has_groups=False) for each in regexes),
        ]

    def may_find(self, text: bytes) -> bool:
        """False if a text certainly has no secret."""
        return any(hint.search(text) for hint in self.hints)

    def find(self, text: bytes) -> list[Finding]:
        """Return the secrets in a text. They may overlap."""
        findings = self._in_text(text, 0)
        if findings:
            findings += findings_at(text, [span for find in self._copies for span in find(text)])
        return findings

    def _in_text(self, text: bytes, depth: int) -> list[Finding]:
        may_descend = depth < LEVELS_MAX
        if may_descend and (visible := without_controls(text)):
            return in_source(self._in_text(visible.text, depth + 1), visible)
        objects = json_text.json_spans(text) if may_descend else []
        if objects == [(0, len(text))]:
            return self._in_json(text, depth)
        findings: list[Finding] = []
        if self.names.hint and self._has_syntax(text):
            findings, unread = self._by_syntax(text, objects, depth)
            if unread != text:
                if self._regex_finder:  # An expression may reach across the parts that were read.
                    findings += self._regex_finder._in_text(text, depth)
                objects = [span for span in objects if unread[span[0]] == text[span[0]]]
                text = unread
        elif self._regexes:
            findings = self._delimited_in(text, objects, [])
        position = 0
        for start, end in objects:
            findings += shifted(self._in_plain(text[position:start], depth), position)
            findings += shifted(self._in_json(text[start:end], depth), start)
            position = end
        rest = self._in_plain(text[position:], depth)
        return findings + (shifted(rest, position) if position else rest)

    def _in_plain(self, text: bytes, depth: int) -> list[Finding]:
        level = (without_entities(text) or unescaped(text)) if depth < LEVELS_MAX else None
        if level is None:
            return findings_at(text, [span for find in self._shapes for span in find(text)])
        if not self.may_find(level.text):
            return []
        return in_source(self._in_text(level.text, depth + 1), level)

    def _has_syntax(self, text: bytes) -> bool:
        """False if a text certainly has no pair and no delimited secret, at any level."""
        if self._syntax_hint.search(text):
            return True
        plain = fully_unescaped(text)
        if level := without_entities(plain):
            plain = level.text
        return _BYTES_KEY in plain or (plain != text and bool(self._syntax_hint.search(plain)))

    def _by_syntax(
        self, text: bytes, objects: list[Span], depth: int
    ) -> tuple[list[Finding], bytes]:
        """Search the enclosures, pairs and delimited places of a text. Also return the text with
        zeros for the enclosures and names that the next level must not read again."""
        findings = []
        enclosed = []
        for start, end, notation in enclosures_in(text, objects) if depth < LEVELS_MAX else ():
            if self._has_syntax(text[start:end]):
                level = Unescaped(text[start:end], notation)
                inner = self._in_content(level.text, text, start, depth)
                findings += shifted(in_source(inner, level), start)
                enclosed.append((start, end))
        objects = [span for span in objects if not span_at(enclosed, span[0])]
        findings += self._delimited_in(text, objects, enclosed) + self._in_variables(text)
        values, names = self._in_pairs(text, sorted(objects + enclosed), depth)
        has_levels = b"\\" in text or b"%" in text or without_entities(text)
        return findings + values, _blanked(text, enclosed + names if has_levels else enclosed)

    def _in_variables(self, text: bytes) -> list[Finding]:
        spans = [
            (start, end)
            for key, (start, end) in annotated_variables(text)
            if (name := self.names.match(key)) and self.names.masks(name, text[start:end])
        ]
        return findings_at(text, spans)

    def _in_content(self, content: bytes, text: bytes, start: int, depth: int) -> list[Finding]:
        """Search the decoded content of the string or enclosure at a position of a text."""
        key = assigned_name(content, text, start)
        name = self.names.match(key) if key else None
        if key and name and self.names.masks(name, content[len(key) + 1 :]):
            return findings_at(content, [(len(key) + 1, len(content))])
        return self._in_text(content, depth + 1)

    def _delimited_in(
        self, text: bytes, objects: list[Span], enclosed: list[Span]
    ) -> list[Finding]:
        """Return the matches of expressions and delimited detectors that begin outside of JSON."""
        matches = [
            (span[0], span)
            for find in self._delimited
            for span in find(text)
            if not _is_nested(span, enclosed)
        ]
        for regex in self._regexes:
            matches += replaced_spans(regex, text)
        spans = []
        for match_start, (start, end) in matches:
            if span_at(objects, match_start) is None:
                # A secret that reaches into JSON takes all of it, since a part would be invalid.
                first = span_at(objects, start) or (start, end)
                last = span_at(objects, end - 1) or (start, end)
                spans.append((first[0], last[1]))
        return findings_at(text, spans)

    def _in_pairs(
        self, text: bytes, nested: list[Span], depth: int
    ) -> tuple[list[Finding], list[Span]]:
        """Return the secrets of the pairs outside of some nested texts, and their names."""
        findings = []
        names = []
        for name, value, secrets in named_values(self.names, text, nested):
            content = text[value.start : value.end]
            if not secrets:
                findings += shifted(self._in_parent(name, content, depth), value.start)
                continue
            names.append(name.span("name"))
            own = findings_at(text[value.start : value.start + secrets[-1][1]], secrets)
            if own and name["quote"] and not value.is_quoted and secrets == [(0, len(content))]:
                own = [Finding(0, len(content), content, name["quote"])]
            findings += shifted(own, value.start)
        return findings, names

    def _in_json_header(self, name: re.Match[bytes], value: bytes) -> list[Finding]:
        """Search a string, or each string of an array, as the value of a header."""
        findings = []
        for start, end in () if value.startswith(b"{") else json_text.all_tokens(value):
            if value[start] == QUOTE:
                level = Unescaped(value[start + 1 : end - 1], BACKSLASHES)
                parts = findings_at(level.text, self.names.parts(name, level.text))
                findings += shifted(in_source(parts, level), start + 1)
        return findings

    def _in_parent(self, name: re.Match[bytes], value: bytes, depth: int) -> list[Finding]:
        """Search the value of ``user`` for the rest of a field such as ``user.email``."""
        fields = self.names.inner_fields(name)
        return finder_for((), fields, ())._in_text(value, depth + 1) if fields else []

    def _in_json(self, text: bytes, depth: int) -> list[Finding]:
        hits = sorted(found.span() for hint in self.hints for found in hint.finditer(text))
        findings = list(self._across_tokens(text)) if self._regexes and hits else []
        for find in self._json_searches if hits else ():
            findings += findings_at(text, list(find(text)))
        masked_end = 0
        read_bytes = 0
        for start, end in json_text.tokens_at(text, hits):
            if start < masked_end:
                continue
            if text[start] != QUOTE:
                findings += self._in_number(text, start, end)
                continue
            findings += self._in_string(text, start, end, depth)
            member_start = json_text.member_value_start(text, end)
            value_start = member_start or listed_value_start(text, end)
            if value_start is None:
                continue
            key = _content_of(text[start:end])
            name = self.names.match(key)
            may_be_bytes = member_start is not None and key == _BYTES_KEY
            value = json_text.value_at(text, value_start) if name or may_be_bytes else b""
            if not value or EMPTY_VALUE.fullmatch(value):
                continue
            read_bytes += len(value)
            is_too_nested = read_bytes > READINGS_MAX * len(text)
            if is_too_nested or (name and self.names.masks(name, _content_of(value))):
                findings += shifted(_whole_json_value(value), value_start)
                masked_end = value_start + len(value)
            elif may_be_bytes and (array := ByteArray.of(value)):
                inner = self._in_text(array.text, depth + 1)
                findings += shifted(array.in_source(inner), value_start)
            elif name:
                inner = self._in_json_header(name, value) + self._in_parent(name, value, depth)
                findings += shifted(inner, value_start)
        return findings

    def _in_string(self, text: bytes, start: int, end: int, depth: int) -> list[Finding]:
        content = text[start + 1 : end - 1]
        if _NUMERIC.fullmatch(content):
            spans = self._in_numeric(text, start + 1, end - 1)
            return shifted(findings_at(content, spans), start + 1)
        level = Unescaped(content, BACKSLASHES)
        findings = self._in_content(level.text, text, start + 1, depth)
        return shifted(in_source(findings, level, _json_escaped), start + 1)

    def _in_number(self, text: bytes, start: int, end: int) -> list[Finding]:
        is_secret = self._in_numeric(text, start, end)
        return [Finding(start, end, text[start:end], b'"')] if is_secret else []

    def _in_numeric(self, text: bytes, start: int, end: int) -> list[Span]:
        """Search a number, whose name may show that it is an id or a version. The spans are
        relative to the number."""
        offset = max(start - _NAME_BYTES_MAX, 0)
        with_name = text[offset:end]
        spans = [
            (first + offset - start, last + offset - start)
            for find in self._shapes
            for first, last in find(with_name)
            if first + offset >= start
        ]
        for regex in self._regexes:
            spans += (span for _, span in replaced_spans(regex, text[start:end]))
        return spans

    def _across_tokens(self, text: bytes) -> Iterator[Finding]:
        """Apply expressions such as ``"pin":(\\d+)``, which begin before a value. Each match masks
        the first value that it reaches."""
        matches = [each for regex in self._regexes for each in replaced_spans(regex, text)]
        if not matches:
            return
        tokens = json_text.all_tokens(text)
        values = [each for each in tokens if json_text.member_value_start(text, each[1]) is None]
        spans = []
        for match_start, (start, end) in matches:
            around = span_at(values, match_start)
            index = bisect_right(values, start, key=itemgetter(1))
            if (around and around[0] < match_start) or index == len(values):
                continue
            first, last = values[index]
            if first >= end:
                continue
            if text[first] != QUOTE:
                yield Finding(first, last, text[first:last], b'"')
            elif text.find(b"\\", first, last) < 0:
                spans.append((max(start, first + 1), min(end, last - 1)))
            else:
                spans.append((first + 1, last - 1))
        yield from findings_at(text, spans)


@lru_cache(maxsize=256)
def finder_for(
    detectors: tuple[str, ...], fields: tuple[str, ...], regexes: tuple[str, ...]
) -> SecretFinder:
    """Return the finder for the parts of a valid ``MaskRule``."""
    return SecretFinder(detectors, fields, regexes)


def _is_nested(span: Span, enclosed: list[Span]) -> bool:
    """True if a secret begins within an enclosure, and is not simply the rest of its content."""
    around = span_at(enclosed, span[0])
    return around is not None and around[1] != span[1]


def _blanked(text: bytes, spans: list[Span]) -> bytes:
    blanked = bytearray(text)
    for start, end in spans:
        blanked[start:end] = b"\0" * (end - start)
    return bytes(blanked)


def _content_of(value: bytes) -> bytes:
    """Return the text of a JSON string. Any other value stays as it is."""
    if value[0] != QUOTE:
        return value
    return Unescaped(value[1:-1], BACKSLASHES).text if b"\\" in value else value[1:-1]


def _whole_json_value(value: bytes) -> list[Finding]:
    if value[0] != QUOTE:
        return [Finding(0, len(value), value, b'"')]
    level = Unescaped(value[1:-1], BACKSLASHES)
    return shifted(in_source(findings_at(level.text, [(0, len(level.text))]), level), 1)


def _json_escaped(text: bytes) -> bytes:
    return text.replace(b"\\", b"\\\\").replace(b'"', b'\\"')
