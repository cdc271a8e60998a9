"""The decoded form of a push, and its limits. This module does no I/O."""

import json
import re
from collections.abc import Iterable

from msgspec import Struct

from millstream_protocol.errors import Reason, ServiceError

#: The limit of the streams, entries, labels and metadata pairs of a push, counted together.
PARTS_MAX = 1_000_000
#: The limit of a stream's labels, and of an entry's metadata pairs. Further pairs become one JSON
#: object, which is the value of ``OVERFLOW``.
PAIRS_MAX = 256
OVERFLOW = "_overflow"
# The memory that a decoded part needs in addition to its text.
_PART_BYTES = 150
# Every record repeats its labels, so a small push could otherwise fill a disk.
_REPEATED_BYTES_MAX = 256 * 1024 * 1024
_LABELS_BYTES_MAX = 512 * 1024
# A current time in a larger unit falls in early 1970, where retention would delete the line.
_TIMES_NS = range(10**16, 2**63)
_STRING = rb'"((?:[^"\\]++|\\.)*+)"'
_LABEL = re.compile(rb'\s*+(?:([^\s"=,{}!~]++)|%s)\s*+=\s*+%s\s*+(?:,|\Z)' % (_STRING, _STRING))
# winston-loki always starts with the level, and escapes nothing.
_WINSTON_START = b'{level="'
_WINSTON_NAME = re.compile(rb'",([^",]*)="')
# The escapes of Go's string literals.
_ESCAPE = re.compile(rb"\\(x[\da-fA-F]{2}|u[\da-fA-F]{4}|U[\da-fA-F]{8}|[0-3][0-7]{2}|.)")
_ESCAPED = dict(zip(b'abfnrtv\\"', b'\a\b\f\n\r\t\v\\"', strict=True))

Pairs = tuple[tuple[str, str], ...]


class PushEntry(Struct, gc=False):
    """One pushed line."""

    time_ns: int
    line: bytes
    metadata: Pairs = ()


class PushStream(Struct, gc=False):
    """Entries that have the same labels."""

    labels: Pairs
    entries: list[PushEntry]


class LokiPush(Struct):
    """The valid entries of a request. Its methods raise ServiceError beyond a limit."""

    #: The size of the decompressed body.
    body_bytes: int
    streams: list[PushStream] = []
    #: The number of invalid entries, and the reason for the first.
    rejected: int = 0
    first_problem: str = ""
    _parts: int = 0
    _repeated_bytes: int = 0

    @property
    def memory_bytes(self) -> int:
        """An estimate of the memory that the streams need."""
        return self.body_bytes + self._parts * _PART_BYTES

    def count_part(self) -> None:
        """Count a part of the request, whether it is valid or not."""
        self._parts += 1
        if self._parts > PARTS_MAX:
            raise too_large(f"{PARTS_MAX:,} streams, entries, labels and metadata pairs")

    def pairs(self, pairs: Iterable[tuple[bytes, bytes]]) -> Pairs:
        """Return labels or metadata."""
        result = []
        for name, value in pairs:
            self.count_part()
            result.append((name.decode(errors="replace") or "_", value.decode(errors="replace")))
        if len(result) > PAIRS_MAX:
            # Unlike `dumps`, `iterencode` does not hold the GIL for the whole object.
            parts = json.JSONEncoder(ensure_ascii=False).iterencode(dict(result[PAIRS_MAX:]))
            result[PAIRS_MAX:] = [(OVERFLOW, "".join(parts))]
        return tuple(result)

    def add(self, labels: Pairs, entries: list[PushEntry]) -> None:
        """Add a stream, unless it is empty."""
        self._repeated_bytes += len(entries) * sum(len(name) + len(value) for name, value in labels)
        if self._repeated_bytes > _REPEATED_BYTES_MAX:
            raise too_large(f"{_REPEATED_BYTES_MAX >> 20} MiB of labels, counted once per line")
        if entries:
            self.streams.append(PushStream(labels, entries))

    def reject(self, count: int, problem: ValueError) -> None:
        """Count invalid entries."""
        self.rejected += count
        if count and not self.first_problem:
            self.first_problem = str(problem)


def too_large(limit: str) -> ServiceError:
    """Return the error for a push that exceeds a limit."""
    message = f"the push exceeds {limit}, and nothing was stored: send smaller batches"
    return ServiceError(Reason.REQUEST_TOO_LARGE, message)


def checked_time(time_ns: int) -> int:
    """Return the time of an entry. Raises ValueError if it is implausible."""
    if time_ns not in _TIMES_NS:
        raise ValueError(f"the time {time_ns!s:.30} is out of range: send nanoseconds since 1970")
    return time_ns


def parse_labels(text: bytes) -> Iterable[tuple[bytes, bytes]]:
    """Return the pairs of a string such as ``{a="b", c="d"}``. Raises ValueError."""
    if len(text) > _LABELS_BYTES_MAX:
        raise ValueError(f"the labels of a stream have more than {_LABELS_BYTES_MAX} bytes")
    text = text.strip()
    inner = text[1:-1].rstrip()
    at = 0
    pairs = []
    while found := _LABEL.match(inner, at):
        name = found[1] or _ESCAPE.sub(_unescaped, found[2])
        pairs.append((name, _ESCAPE.sub(_unescaped, found[3])))
        at = found.end()
    if at == len(inner) and text[:1] + text[-1:] == b"{}":
        return pairs
    if text.startswith(_WINSTON_START) and text.endswith(b'"}'):
        parts = [b"level", *_WINSTON_NAME.split(text[len(_WINSTON_START) : -2])]
        return zip(parts[::2], parts[1::2], strict=True)
    shown = text[:200].decode(errors="replace")
    raise ValueError(f'the labels {shown!r} do not have the form {{name="value", ...}}')


def _unescaped(found: re.Match[bytes]) -> bytes:
    code = found[1]
    if len(code) == 1:  # Some senders do not escape backslashes, as in a path of Windows.
        return bytes([_ESCAPED[code[0]]]) if code[0] in _ESCAPED else found[0]
    if code.isdigit():
        return bytes([int(code, 8)])
    if code.startswith(b"x"):
        return bytes([int(code[1:], 16)])
    return found[0].decode("unicode_escape", "replace").encode(errors="replace")
