"""Finds the names of secrets in binary data, such as the key ``password`` of a map. No I/O.

No separator shows where the value of such a name is, so the name itself counts as a secret. In a
known format, it must end a string. In any other, it counts wherever it occurs, unless the data may
be a log line with stray bytes, the name is so short that random bytes contain it, or it only begins
a longer word.
"""

import re
from collections.abc import Iterator
from itertools import pairwise

from millstream_server.logs.masking.binary import CONTROL_BYTES, TEXT_RUN
from millstream_server.logs.masking.binary_strings import padded_length
from millstream_server.logs.masking.expressions import Span, compile_hint
from millstream_server.logs.masking.finder import finder_for
from millstream_server.logs.masking.findings import Finding
from millstream_server.logs.masking.names import MaskedNames

_NAME_BYTES_MAX = 64
_SUFFIX_BYTES_MAX = 24
_VALUE_BYTES_MAX = 256
# The name continues, as in ``token_count``, or the detectors read the pair as text.
_NO_END = re.compile(rb"""_[A-Za-z]|=|: |\\*["'] ?[:=]""")
_REST_OF_WORD = re.compile(rb"[.@-]?\w")
# Before a name of several words, a letter or a space is a length only if no text precedes it.
_POSSIBLE_LENGTH = re.compile(rb"(?:[^A-Za-z ]|(?<![ -~]).)(?=[^\0-\x1f]*+\Z)")
# CBOR, Apple's property lists and Ion add a type to a length.
_STRING_TYPES = (0x60, 0x50, 0x80)
_RUBY_TYPES = (b":", b'"')
_RUBY_LENGTH_OFFSET = 5
_WORD_AT_END = re.compile(rb"[\w.\[\]-]*+\Z")
# A length between 9 and 13 reads as whitespace.
_BINARY_AT_END = re.compile(rb"[^\t-\r -~][\t-\r]?\Z")
_SHORT_NAME_BYTES_MAX = 4
_FREQUENT_BYTES_MAX = 2
_BSON_TYPES = range(0x01, 0x14)
_NEARBY_BYTES = 16
_READABLE = re.compile(rb"[ -~]{6}")


class BinaryNameFinder:
    """Applies the fields of a mask, and the names that its detectors know."""

    def __init__(self, names: MaskedNames) -> None:
        self._names = names
        #: An RE2 expression that matches all data with a name.
        self.hint = compile_hint(names.bare_hint)

    def among(self, data: bytes, strings: list[Span]) -> Iterator[Finding]:
        """Yield those of the ascending strings of a known format that are names."""
        for (start, end), (_, value_end) in pairwise([*strings, (0, len(data))]):
            name = self._names.match(data[max(start, end - _NAME_BYTES_MAX) : end])
            if name and self._is_secret(name, data, end, value_end):
                yield Finding(start, end, data[start:end])

    def anywhere(self, data: bytes, *, has_format: bool = False) -> Iterator[Finding]:
        """Yield the names, whatever the strings are. Data that has a format is no log line."""
        hits = [hit.span() for hit in self.hint.finditer(data)]
        gaps = {*TEXT_RUN.split(data)} if hits else set()
        others = bytes({*b"".join(gaps)})
        if not has_format and len(others) <= 1 and others in CONTROL_BYTES:
            return  # This is a stray byte, which may repeat.
        # Gaps without control bytes may be letters in another encoding than UTF-8.
        control_count = sum(gap.translate(None, CONTROL_BYTES) != gap for gap in gaps)
        is_clearly_binary = has_format or control_count > 1
        # One name may begin with another, as ``pwd`` does with ``pw``.
        ends = {end for first, last in hits for end in range(first + 1, last + _SUFFIX_BYTES_MAX)}
        for end in sorted(end for end in ends if end <= len(data)):
            first = max(end - _NAME_BYTES_MAX, 0)
            name = self._names.match(data[first:end])
            if not name or _NO_END.match(data, end):
                continue
            word = _WORD_AT_END.search(data, first, first + name.start())
            start = word.start() if word else first
            if len(name[0]) <= _SHORT_NAME_BYTES_MAX:
                is_name = _is_string(data, start, end) and not _is_noise(name, data, start, end)
            else:
                follows_gap = _BINARY_AT_END.search(data, max(start - 2, 0), start) is not None
                is_name = (is_clearly_binary or follows_gap) and _ends_word(data, start, end, name)
            if is_name and self._is_secret(name, data, end, len(data)):
                yield Finding(first + name.start(), end, name[0])

    def _is_secret(self, name: re.Match[bytes], data: bytes, end: int, value_end: int) -> bool:
        if self._names.may_name_secret(name, data[end : min(value_end, end + _VALUE_BYTES_MAX)]):
            return True
        inner = self._names.inner_fields(name)
        return bool(inner) and bool(
            compile_hint(finder_for((), inner, ()).names.bare_hint).search(data, end)
        )


def _is_string(data: bytes, start: int, end: int) -> bool:
    """True if a word follows its length, or is a key of BSON."""
    size, length = end - start, padded_length(data, start)
    is_in_bson = length in _BSON_TYPES and data[end : end + 1] == b"\0"
    return is_in_bson or length in (size, 2 * size, 0x7F + size, 0xA0 + size)


def _ends_word(data: bytes, start: int, end: int, name: re.Match[bytes]) -> bool:
    """True if a word ends with a name. The tag or the length of its value may read as the rest of
    the word, so a length before the name decides that case."""
    if not _REST_OF_WORD.match(data, end):
        return True
    for at in range(max(start, 1), end - len(name[0]) + 1):
        offset = data[at - 1] - (end - at)
        is_in_ruby = offset == _RUBY_LENGTH_OFFSET and data.endswith(_RUBY_TYPES, 0, at - 1)
        if is_in_ruby or offset in _STRING_TYPES or _is_string(data, at, end):
            return True
    lengths = _POSSIBLE_LENGTH.finditer(data, max(end - _NAME_BYTES_MAX - 1, 0), start)
    return any(_is_string(data, length.end(), end) for length in lengths)


def _is_noise(name: re.Match[bytes], data: bytes, start: int, end: int) -> bool:
    """True for a name such as ``pw`` among random bytes."""
    if len(name[0]) > _FREQUENT_BYTES_MAX or len(data) < _NEARBY_BYTES:
        return False
    before = data[max(start - _NEARBY_BYTES, 0) : start]
    return not (_READABLE.search(before) or _READABLE.search(data, end, end + _NEARBY_BYTES))
