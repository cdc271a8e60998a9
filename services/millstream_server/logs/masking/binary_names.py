"""Finds the names of secrets in binary data, such as the key ``password`` of a map. No I/O.

No separator shows where the value of such a name is, so the name itself counts as a secret. It must
end a string. In an unknown format, the bytes around it must show that, because a log line with a
stray byte may mention a password too.
"""

import re
from collections.abc import Iterator
from itertools import pairwise

from millstream_server.logs.masking.binary import TEXT_RUN
from millstream_server.logs.masking.binary_strings import padded_length
from millstream_server.logs.masking.expressions import Span, compile_hint, span_at
from millstream_server.logs.masking.finder import finder_for
from millstream_server.logs.masking.findings import Finding
from millstream_server.logs.masking.names import MaskedNames

_NAME_BYTES_MAX = 64
_VALUE_BYTES_MAX = 256
_IDENTIFIER = re.compile(rb"[\w.\[\]-]++")
_NOT_IN_NAMES = re.compile(rb"""["'{}()=,;%&]""")
_BSON_TYPES = range(0x01, 0x14)
# Compressed or encrypted bytes have short names by chance, so these need more evidence.
_LONG_IDENTIFIER = re.compile(rb"[\w.\[\]-]{5,}+")
_FREQUENT_BYTES_MAX = 2
_NEARBY_BYTES = 16
_WORD = re.compile(rb"[ -~]{6}")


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

    def in_unknown_format(self, data: bytes) -> Iterator[Finding]:
        """Yield the names that are likely to be strings of their own. They may repeat."""
        hit_ends = [hit.end() for hit in self.hint.finditer(data)]
        runs = [run.span() for run in TEXT_RUN.finditer(data)] if hit_ends else []
        position = 1
        for hit_end in hit_ends:
            run = span_at(runs, hit_end - 1)
            if run is None:
                continue
            for start in range(max(position, run[0], hit_end - _NAME_BYTES_MAX), hit_end):
                for end in _ends_of_string(data, start, run):
                    name = self._names.match(data[start:end])
                    if (
                        name
                        and not _is_noise(name, data, start, end)
                        and self._is_secret(name, data, end, len(data))
                    ):
                        yield Finding(start, end, data[start:end])
            position = hit_end

    def _is_secret(self, name: re.Match[bytes], data: bytes, end: int, value_end: int) -> bool:
        if self._names.may_name_secret(name, data[end : min(value_end, end + _VALUE_BYTES_MAX)]):
            return True
        inner = self._names.inner_fields(name)
        return bool(inner) and bool(
            compile_hint(finder_for((), inner, ()).names.bare_hint).search(data, end)
        )


def _ends_of_string(data: bytes, start: int, run: Span) -> Iterator[int]:
    """Yield the positions at which a string with this start may end, before further data."""
    first, last = run
    is_closed = last < len(data)
    if start == first and is_closed:
        is_in_bson = data[first - 1] in _BSON_TYPES and not data[last]
        if is_in_bson or _LONG_IDENTIFIER.fullmatch(data, first, last):
            yield last
    for length in _lengths_before(data, start):
        end = start + length
        # The detectors read a pair as text.
        if not start < end <= min(last, len(data) - 1) or data[end] == ord("="):
            continue
        # A stray byte or a letter reads as a length too often, so more must confirm it.
        is_before_last = end == last or last - end - 1 in (data[end], data[end] / 2)
        if start == first:
            is_string = is_closed or is_before_last
        else:
            is_string = is_before_last and _IDENTIFIER.fullmatch(data, start, end) is not None
        if is_string:
            yield end


def _lengths_before(data: bytes, start: int) -> set[int]:
    """Return the lengths that the bytes before a position may stand for."""
    byte = data[start - 1]
    if not byte:  # A little-endian integer
        return {padded_length(data, start)}
    if byte >= 0x80:  # MessagePack and Smile
        return {byte - 0xA0, byte - 0x7F}
    avro = set() if byte % 2 else {byte // 2}
    return avro | {byte} if byte < 0x20 else avro


def _is_noise(name: re.Match[bytes], data: bytes, start: int, end: int) -> bool:
    """True for a piece of JSON, and for a name such as ``pw`` among random bytes."""
    if _NOT_IN_NAMES.search(data, start, start + name.start()):
        return True
    if len(name[0]) > _FREQUENT_BYTES_MAX or len(data) < _NEARBY_BYTES:
        return False
    before = data[max(start - _NEARBY_BYTES, 0) : start]
    return not (_WORD.search(before) or _WORD.search(data, end, end + _NEARBY_BYTES))
