"""Finds the secrets that their neighbours hide in a binary key, value or header. No I/O.

A string in Avro, Protobuf, MessagePack or CBOR has no delimiter. Its length precedes it, and the
next field follows it. If such a byte reads as a letter or a digit, a detector takes the secret for
a part of a longer word. Ignoring word boundaries would find card numbers in many ids, so each text
that agrees with the length before it is searched on its own instead.

Without a schema, a letter within a string may read as a length too. Such a false string can lack
the context that makes a text harmless, as in ``Chrome/120.0.0.0`` or ``password=null``, or be a
piece of a long id. The findings in these are discarded. Any other doubt counts as a secret.
"""

import re
from collections.abc import Iterator
from string import ascii_letters
from typing import NamedTuple

from millstream.record.schema_ids import PREFIX_BYTES, has_prefix
from millstream.shared.varints import read_varint
from millstream_server.logs.masking.binary import TEXT_RUN
from millstream_server.logs.masking.detectors import DETECTORS
from millstream_server.logs.masking.escapes import HIDING_ESCAPE, LEVELS_MAX, unescaped
from millstream_server.logs.masking.expressions import (
    Span,
    compile_hint,
    span_at,
    without_word_boundaries,
)
from millstream_server.logs.masking.finder import finder_for
from millstream_server.logs.masking.findings import Finding, shifted
from millstream_server.logs.masking.json_text import json_spans
from millstream_server.logs.masking.names import MaskedNames
from millstream_server.logs.masking.secret_values import is_key, is_password
from millstream_server.logs.masking.table import NAMES

_VARINT = re.compile(rb"[\x80-\xff]{1,3}[\0-\x7f]\Z")
_RARE_IN_TEXT = re.compile(rb"[\v\f]|\x1b(?!\[)")
_PREFIX_BYTES_MAX = 4
_INTEGER_BYTES_MAX = 8
_SHORT_STRING_BYTES_MAX = 127
_SECRET_BYTES_MIN = 3
# This bounds the time for one part to seconds. Data with more doubtful strings counts as a secret.
_STRINGS_MAX = 50_000
# A 64-bit id or a time in nanoseconds is longer than a card number.
_LONG_NUMBER = re.compile(rb"[0-9]{17,}+")
_LONG_NUMBER_DIGITS = range(17, 21)
# Any piece of Base64 with the right length looks like a line of a private key.
_KEY_LINE_BYTES_MIN = 64
_LONG_BASE64 = re.compile(rb"[A-Za-z0-9+/]{71,}+={0,2}")
_TAG_AND_LENGTH_BYTES = 2
# The rules for boundaries read this many bytes, and those for words such as ``version`` read more.
_ADJACENT_BYTES = 5
_BEFORE_BYTES = 64
_AFTER_BYTES = 1024
# These keep the boundaries and hexadecimal digits of a text, but none of its words.
_OTHER_LETTERS = bytes.maketrans(ascii_letters.encode(), (b"abcdef" + b"q" * 20) * 2)


class _LongIds(NamedTuple):
    """The strings in a run whose pieces may look like secrets."""

    numbers: list[Span]
    base64: list[Span]

    def have(self, secret: Finding) -> bool:
        """True if a finding is only a piece of one of these strings."""
        span = secret.start, secret.end
        may_be_key_line = len(secret.value) >= _KEY_LINE_BYTES_MIN
        return _is_within(span, self.numbers) or (may_be_key_line and _is_within(span, self.base64))


class BinaryStringFinder:
    """Applies the detectors and fields of a mask to the strings in binary data."""

    def __init__(self, detectors: tuple[str, ...], fields: tuple[str, ...]) -> None:
        self._finder = finder_for(detectors, fields, ())
        # No neighbour can hide the secret of a name that accepts any value.
        others = (is_password, is_key)
        names = [row for row in NAMES if row.detector in detectors and row.accepts not in others]
        hints = [MaskedNames(fields, names).hint, *(DETECTORS[name].hint for name in detectors)]
        hint = without_word_boundaries("|".join(filter(None, hints)))
        self._unescaped_hint = compile_hint(hint)
        #: An RE2 expression that matches all data in which ``find`` finds anything.
        self.hint = compile_hint(f"{HIDING_ESCAPE}|{hint}")

    def find(self, data: bytes) -> Iterator[Finding]:
        """Yield the secrets that a search of the whole data may miss. They may repeat."""
        if is_json(data):
            return
        for count, ((start, end), ids) in enumerate(self._strings(data)):
            if count == _STRINGS_MAX:
                yield Finding(start, end, data[start:end])
                return
            for secret in self._secrets(data[start:end], start):
                if not ids.have(secret) and not self._is_harmless(secret, data, start, end):
                    yield secret

    def framed(self, data: bytes) -> Iterator[Finding]:
        """Yield the secrets whose bounds the lengths confirm: those that are a whole string, and
        those in a string that ends before a binary byte."""
        for run in TEXT_RUN.finditer(data):
            if not (self._finder.may_find(run[0]) or self._hits(run[0])):
                continue
            for start, end in _framed_strings(data, run.span()):
                is_closed = end == run.end() < len(data)
                for secret in self._secrets(data[start:end], start):
                    if is_closed or (secret.start, secret.end) == (start, end):
                        yield secret

    def _strings(self, data: bytes) -> Iterator[tuple[Span, _LongIds]]:
        """Yield each possible string that may have a secret, with the long ids around it."""
        for run in TEXT_RUN.finditer(data) if self._hits(data) else ():
            first, last = run.span()
            if last - first < _SECRET_BYTES_MIN or not (hits := self._hits(run[0], first)):
                continue
            ids = _LongIds([*_long_numbers(data, first, last)], [*_long_base64(data, first, last)])
            hits = [hit for hit in hits if not _is_within(hit, ids.numbers)]
            for start, end in _strings_at(data, run.span(), hits) if hits else ():
                if self._finder.may_find(data[start:end]):
                    yield (start, end), ids

    def _hits(self, text: bytes, offset: int = 0, depth: int = 0) -> list[Span]:
        """Return the places that may have a secret, at any level of escapes."""
        hits = [found.span() for found in self._unescaped_hint.finditer(text)]
        if depth < LEVELS_MAX and (level := unescaped(text)):
            hits += [level.source_span(*hit) for hit in self._hits(level.text, 0, depth + 1)]
        return sorted((start + offset, end + offset) for start, end in hits)

    def _secrets(self, text: bytes, offset: int) -> list[Finding]:
        return shifted(self._finder.find(text), offset)

    def _is_harmless(self, secret: Finding, data: bytes, start: int, end: int) -> bool:
        """True if the detectors skip a string's secret because of the words around the string, and
        not merely for want of a boundary."""

        def is_found(before: bytes, after: bytes = b"") -> bool:
            others = self._secrets(before + data[start:end] + after, start - len(before))
            return any(secret.start < other.end and other.start < secret.end for other in others)

        before = data[max(start - _BEFORE_BYTES, 0) : start]
        after = data[end : end + _AFTER_BYTES]
        # Another letter is no boundary either, but it cannot complete a word such as ``null``.
        if after[:1].isalpha() and is_found(before, b"q" + after[1:]):
            return True
        is_whole = (secret.start, secret.end) == (start, end)
        adjacent = before[-_ADJACENT_BYTES:].translate(_OTHER_LETTERS)
        return not is_whole and is_found(adjacent) and not is_found(before)


def is_json(data: bytes) -> bool:
    """True for an object or an array with a JSON Schema. Its strings have delimiters."""
    payload = (data[PREFIX_BYTES:] if has_prefix(data) else data).strip()
    return payload.startswith((b"{", b"[")) and json_spans(payload) == [(0, len(payload))]


def _strings_at(data: bytes, run: Span, hits: list[Span]) -> Iterator[Span]:
    """Yield a run, and its possible strings that overlap any of some ascending hits."""
    first, last = run
    yield run
    # A length of several bytes is not text, so only the start of a run can follow it.
    position = min(first + _PREFIX_BYTES_MAX, last)
    for start in range(first, position):
        for length in {*_short_lengths(data, start), *_long_lengths(data, start)}:
            if hits[0][0] < start + length <= last:
                yield start, start + length
    for hit_start, hit_end in hits:
        for start in range(max(position, hit_start - _SHORT_STRING_BYTES_MAX), hit_end):
            for length in _short_lengths(data, start):
                if hit_start < start + length <= last:
                    yield start, start + length
        position = max(position, hit_end)


def _framed_strings(data: bytes, run: Span) -> Iterator[Span]:
    """Yield the possible strings at the start of a run or after a byte that is rare in text, and
    further strings of Avro if they fill the rest of the run, but for one small number."""
    first, last = run
    starts = [*range(first, min(first + _TAG_AND_LENGTH_BYTES + 1, last))]
    starts += (rare.end() for rare in _RARE_IN_TEXT.finditer(data, starts[-1], last))
    for start in starts:
        for length in _framing_lengths(data, start, first):
            if not start < (end := start + length) <= last:
                continue
            yield start, end
            further: list[Span] = []
            while start <= first + 1 and end < last - 1 and not data[end] % 2:
                further.append((end + 1, end := end + 1 + data[end] // 2))
            if further and last - 1 <= end <= last:
                yield from further
                return


def _framing_lengths(data: bytes, start: int, first: int) -> set[int]:
    """Return the lengths before a position in a run. A false one would leave a part of a
    secret, so a printable byte counts only as the first one of its run."""
    if not start:
        return set()
    byte = data[start - 1]
    if not byte:
        padded = padded_length(data, start)
        return {padded, padded - 1}  # BSON counts a final zero.
    if start == first or byte < 0x20:
        return {*_short_lengths(data, start), *_long_lengths(data, start)}
    if start > first + 1:
        return set()
    avro = set() if byte % 2 else {byte // 2}
    return avro | {byte} if first else avro


def padded_length(data: bytes, start: int) -> int:
    """Return the length that the bytes before a position stand for as a small little-endian
    integer of any size."""
    return int.from_bytes(data[max(start - _INTEGER_BYTES_MAX, 0) : start].rstrip(b"\0")[-1:])


def _short_lengths(data: bytes, start: int) -> Iterator[int]:
    """Yield the lengths that the byte before a position may stand for."""
    if not start:
        return
    byte = data[start - 1]
    if 0xA0 <= byte < 0xC0:  # MessagePack
        yield byte - 0xA0
    if 0x60 <= byte < 0x78:  # CBOR
        yield byte - 0x60
    if byte < 0x80 and not byte % 2:  # Avro
        yield byte // 2
    # The tags of strings in Protobuf, Thrift and CBOR end with these bits, unless they are no text.
    tag = data[start - 2] if start > 1 else 0
    if byte < 0x80 and (tag & 7 in (0, 2) or not 0x20 <= tag < 0x7F):
        yield byte


def _long_lengths(data: bytes, start: int) -> Iterator[int]:
    """Yield the lengths that the bytes before a position may stand for, as a varint with or without
    Avro's sign bit, or as an integer of a fixed size."""
    prefix = data[max(start - _PREFIX_BYTES_MAX, 0) : start]
    for size in range(1, len(prefix) + 1):
        own = prefix[-size:]
        yield int.from_bytes(own, "big")
        yield int.from_bytes(own, "little")
        if _VARINT.match(own):
            number, _ = read_varint(own, 0, size)
            yield from (number, number // 2)


def _long_numbers(data: bytes, first: int, last: int) -> Iterator[Span]:
    """Yield the strings in a run that are numbers with too many digits for a card."""
    for digits in _LONG_NUMBER.finditer(data, first, last):
        start = digits.start()
        if _may_be_length(data, start, last):
            continue
        for length in _short_lengths(data, start):
            if length in _LONG_NUMBER_DIGITS and length <= len(digits[0]):
                yield start, start + length
                break


def _long_base64(data: bytes, first: int, last: int) -> Iterator[Span]:
    """Yield the long strings of Base64 in a run. Their tags and lengths may read as Base64 too."""
    for word in _LONG_BASE64.finditer(data, first, last):
        for start in range(word.start(), word.start() + _TAG_AND_LENGTH_BYTES + 1):
            if start > word.start() and _may_be_length(data, start, last):
                continue
            ends = [start + length for length in _long_lengths(data, start)]
            # A letter reads as a short length too often, so that must explain the whole word.
            end_min = min(word.end() - _TAG_AND_LENGTH_BYTES, start + _SHORT_STRING_BYTES_MAX + 1)
            ends = [end for end in ends if end_min <= end <= word.end()]
            if ends and _LONG_BASE64.match(data, start, max(ends)):
                yield start, max(ends)
                break


def _may_be_length(data: bytes, position: int, last: int) -> bool:
    """True if a byte may be the length of a string in Protobuf, whose tag then is no length."""
    return position > 0 and data[position - 1] & 7 == 2 and position + data[position] < last


def _is_within(span: Span, outer: list[Span]) -> bool:
    around = span_at(outer, span[0])
    return around is not None and span[1] <= around[1]
