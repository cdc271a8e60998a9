"""Searches and overwrites a binary key, value or header that has no registered schema. No I/O.

A search of the whole data takes the tags and lengths around a secret for a part of it. In a known
format, each string is therefore searched on its own. In any other, the lengths are guessed.
"""

import re
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from millstream_server.logs.masking.binary import TEXT_RUN, is_binary
from millstream_server.logs.masking.binary_cards import (
    CARD_DETECTOR,
    CARD_INTEGER_HINT,
    cards_among,
)
from millstream_server.logs.masking.binary_formats import contents_of, strings_in
from millstream_server.logs.masking.binary_names import BinaryNameFinder
from millstream_server.logs.masking.binary_strings import BinaryStringFinder, is_json
from millstream_server.logs.masking.expressions import Span, compile_hint, span_at
from millstream_server.logs.masking.finder import finder_for
from millstream_server.logs.masking.findings import (
    PASSES_MAX,
    Finding,
    findings_at,
    overwritten,
    shifted,
)
from millstream_server.logs.masking.replacements import FILLER

# Data within more levels of strings has an unknown format.
_LEVELS_MAX = 16
# This bounds the time for which the leader's screen reads a part.
_SCREENED_LEVELS_MAX = 3
_FILLERS = re.compile(re.escape(FILLER) + b"{2,}+")
_TAKEN = b"\1"
_TAG_AND_LENGTH_BYTES = 2


class BinaryMask:
    """The detectors, fields and regular expressions of a mask, for binary data."""

    def __init__(
        self, detectors: tuple[str, ...], fields: tuple[str, ...], regexes: tuple[str, ...]
    ) -> None:
        self._finder = finder_for(detectors, fields, regexes)
        self._regexes = finder_for((), (), regexes) if regexes else None
        # Regular expressions define their own boundaries.
        self._strings = BinaryStringFinder(detectors, fields) if detectors or fields else None
        names = self._finder.names
        self._names = BinaryNameFinder(names) if names.bare_hint else None
        self._card_hint = compile_hint(CARD_INTEGER_HINT) if CARD_DETECTOR in detectors else None
        self._text_hints = [each.hint for each in (self._strings, self._names) if each]
        self._text_hints += self._regexes.hints if self._regexes else []
        #: RE2 expressions, of which one matches all data in which the methods find more than a
        #: search of the whole data as text.
        self.hints: list[Any] = [*self._text_hints, *filter(None, [self._card_hint])]

    def may_find(self, data: bytes) -> bool:
        """False if the data has no secret but those that a search of it as text finds."""
        return any(hint.search(data) for hint in self.hints)

    def may_find_among(self, parts: Sequence[bytes], joined: bytes) -> bool:
        """Like ``may_find``, for some small parts and their concatenation. Many ordinary bytes look
        like a long integer, so this also reads the format of a part that has such bytes."""
        if any(hint.search(joined) for hint in self._text_hints):
            return True
        return self._has_card_hint(joined) and any(
            cards or level == _SCREENED_LEVELS_MAX
            for part in parts
            for level, cards in self._cards_by_level(part)
        )

    def _has_card_hint(self, data: bytes) -> bool:
        return bool(self._card_hint and self._card_hint.search(data))

    def has_hidden_secret(self, data: bytes) -> bool:
        """True if the data has a secret or its name, which masking it as text may miss."""
        return any(self.in_guessed_strings(data)) or any(self.in_strings_and_names(data))

    def in_guessed_strings(self, data: bytes) -> Iterator[Finding]:
        """Yield the secrets in each text that agrees with the length before it."""
        return self._strings.find(data) if self._strings else iter(())

    def in_strings_and_names(self, data: bytes) -> Iterator[Finding]:
        """Yield ``irreplaceable_in``, and the secrets in the strings of a known format."""
        if self.may_find(data):
            yield from self.irreplaceable_in(data)
            yield from self._in_strings(data, strings_in(data) or [], 0)

    def irreplaceable_in(self, data: bytes) -> Iterator[Finding]:
        """Yield the findings that overwriting cannot remove: names of secrets, and integers."""
        yield from self._names_in(data)
        for _, cards in self._cards_by_level(data):
            yield from cards

    def _cards_by_level(
        self, data: bytes, offset: int = 0, level: int = 0
    ) -> Iterator[tuple[int, list[Finding]]]:
        """Yield the level and the card numbers of the data, and then of each nested string. Data
        without a hint or a format is skipped."""
        if level == _LEVELS_MAX or not self._has_card_hint(data):
            return
        if contents := contents_of(data, is_nested=level > 0):
            yield level, shifted(list(cards_among(data, contents)), offset)
            for start, end in contents.strings:
                yield from self._cards_by_level(data[start:end], offset + start, level + 1)

    def _names_in(self, data: bytes) -> Iterator[Finding]:
        """Yield the names of secrets whose values cannot be located."""
        if not self._names or not self._names.hint.search(data) or is_json(data):
            return
        parts = list(_innermost_strings(data, 0, len(data), 0))
        for start, end, is_text in parts:
            if not is_text:
                yield from shifted(list(self._names.anywhere(data[start:end])), start)
        yield from self._names.among(data, [part[:2] for part in parts if part[2]])
        # Data may have a format by chance, whose strings then divide a name or cut off its value.
        if parts != [(0, len(data), False)]:
            spans = [part[:2] for part in parts]
            for name in self._names.anywhere(data, has_format=True):
                around = span_at(spans, name.start)
                if around is None or around[1] <= name.end:
                    yield name

    def overwritten(self, data: bytes, find: Callable[[bytes], list[Finding]]) -> bytes:
        """Return data of the same size without secrets. ``find`` searches all of it as text."""
        for _ in range(PASSES_MAX):
            as_text = find(data)
            if any(each.end - each.start == len(data) for each in as_text):
                return FILLER * len(data)
            findings = self._located(data, as_text, 0) if as_text or self.may_find(data) else []
            before, data = data, overwritten(data, findings)
            if data == before:
                break
        return data

    def _located(self, data: bytes, as_text: list[Finding], level: int) -> list[Finding]:
        """Return the secrets without the tags and lengths around them."""
        as_text = [each for each in as_text if not is_overwritten(each.value)]
        strings = _strings_at_level(data, level)
        if strings is None:
            others = [*as_text, *self.in_guessed_strings(data)]
            framed = list(self._strings.framed(data)) if self._strings and others else []
            return framed + _apart(others, [each[:2] for each in framed], len(data))
        findings = self._in_strings(data, strings, level)
        # An array of small numbers may spell a secret.
        findings += _apart(as_text, [(start, end + 1) for start, end in strings], len(data))
        if strings == [(_TAG_AND_LENGTH_BYTES, len(data))]:
            across = as_text  # The tag and the length may be a stray byte and a letter.
        else:
            across = self._regexes.find(data) if self._regexes and as_text else []
        across = _apart(across, [each[:2] for each in findings], len(data))
        findings += _within(data, [each for each in across if FILLER not in each.value], strings)
        return findings

    def _in_strings(self, data: bytes, strings: list[Span], level: int) -> list[Finding]:
        findings = []
        for start, end in strings:
            content = data[start:end]
            own = self._finder.find(content) if self._finder.may_find(content) else []
            if (own or self.may_find(content)) and _is_nested_data(content, level):
                own = self._located(content, own, level + 1)
            findings += shifted(own, start)
        return findings


def is_overwritten(value: bytes) -> bool:
    """True for an overwritten value that only seems to continue into the next binary field."""
    fillers = _FILLERS.match(value)
    return fillers is not None and not TEXT_RUN.match(value, fillers.end())


def _strings_at_level(data: bytes, level: int) -> list[Span] | None:
    return strings_in(data, is_nested=level > 0) if level < _LEVELS_MAX else None


def _is_nested_data(content: bytes, level: int) -> bool:
    """True if a string in data of some level is binary data of its own."""
    return is_binary(content, is_log_topic=False) or bool(_strings_at_level(content, level + 1))


def _innermost_strings(
    data: bytes, start: int, end: int, level: int
) -> Iterator[tuple[int, int, bool]]:
    """Yield the strings in a binary part of some data, each with whether it is text. The others
    have an unknown format."""
    strings = _strings_at_level(data[start:end], level)
    if strings is None:
        yield start, end, False
    for first, last in strings or ():
        if _is_nested_data(data[start + first : start + last], level):
            yield from _innermost_strings(data, start + first, start + last, level + 1)
        else:
            yield start + first, start + last, True


def _taken(spans: Sequence[Span], size_bytes: int) -> bytearray:
    """Return a byte for each position, which is ``_TAKEN`` within the spans."""
    taken = bytearray(size_bytes + 1)
    for start, end in spans:
        taken[start:end] = _TAKEN * (end - start)
    return taken


def _apart(findings: list[Finding], spans: Sequence[Span], size_bytes: int) -> list[Finding]:
    """Return the findings that overlap none of some spans."""
    taken = _taken(spans, size_bytes)
    return [each for each in findings if taken.find(_TAKEN, each.start, each.end) < 0]


def _within(data: bytes, findings: list[Finding], strings: list[Span]) -> list[Finding]:
    """Return the parts of some findings that are within strings."""
    taken = _taken(strings, len(data))
    parts = re.compile(_TAKEN + b"+")
    spans = [part.span() for each in findings for part in parts.finditer(taken, *each[:2])]
    return findings_at(data, spans)
