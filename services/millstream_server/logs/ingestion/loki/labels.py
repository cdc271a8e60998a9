"""Parses the labels of a pushed stream, and encodes them as headers. This module does no I/O."""

import re
from collections.abc import Iterable
from typing import Self

from msgspec import Struct

from millstream_server.logs.ingestion.loki.headers import Pairs, StreamHeaders

_LABELS_BYTES_MAX = 512 * 1024
_STRING = rb'"((?:[^"\\]++|\\.)*+)"'
_LABEL = re.compile(rb'\s*+(?:([^\s"=,{}!~]++)|%s)\s*+=\s*+%s\s*+(?:,|\Z)' % (_STRING, _STRING))
# winston-loki always starts with the level, and escapes nothing.
_WINSTON_START = b'{level="'
_WINSTON_NAME = re.compile(rb'",([^",]*)="')
# The escapes of Go's string literals.
_ESCAPE = re.compile(rb"\\(x[\da-fA-F]{2}|u[\da-fA-F]{4}|U[\da-fA-F]{8}|[0-3][0-7]{2}|.)")
_ESCAPED = dict(zip(b'abfnrtv\\"', b'\a\b\f\n\r\t\v\\"', strict=True))


class StreamLabels(Struct, frozen=True, gc=False):
    """The labels of a stream, in every form that its lines need."""

    pairs: Pairs
    #: The number of characters in the names and values.
    length: int
    #: Selects the partition. It is not stored as a key, because the headers have the labels.
    partition_key: bytes
    headers: StreamHeaders

    @classmethod
    def of(cls, pairs: Pairs) -> Self:
        """Encode the labels."""
        return cls(
            pairs=pairs,
            length=sum(len(name) + len(value) for name, value in pairs),
            partition_key=repr(sorted(pairs)).encode(),
            headers=StreamHeaders(dict(pairs)),
        )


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
    is_in_braces = text[:1] + text[-1:] == b"{}"
    if at == len(inner) and is_in_braces:
        return pairs
    if text.startswith(_WINSTON_START) and text.endswith(b'"}'):
        parts = [b"level", *_WINSTON_NAME.split(text[len(_WINSTON_START) : -2])]
        return zip(parts[::2], parts[1::2], strict=True)
    problem = f"label {len(pairs) + 1} is malformed" if is_in_braces else "a brace is missing"
    raise ValueError(f'the labels do not have the form {{name="value", ...}}: {problem}')


def _unescaped(found: re.Match[bytes]) -> bytes:
    code = found[1]
    if len(code) == 1:  # Some senders do not escape backslashes, as in a path of Windows.
        return bytes([_ESCAPED[code[0]]]) if code[0] in _ESCAPED else found[0]
    if code.isdigit():
        return bytes([int(code, 8)])
    if code.startswith(b"x"):
        return bytes([int(code[1:], 16)])
    return found[0].decode("unicode_escape", "replace").encode(errors="replace")
