r"""Removes one level of escapes from a text, and maps positions back to the text as it was sent.

Without its percent-encoding, ``to=ann%40example.com`` has an address at the positions 3 to 18. In
the original text, that address is at the positions 3 to 20, and only these bytes are replaced.
"""

import html
import re
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Mapping
from functools import cached_property
from typing import NamedTuple

from millstream_server.logs.formats.text import COLOUR
from millstream_server.logs.masking.literals import QUOTE_ENTITY, SHELL_QUOTE

#: Escapes within more levels than this stay as they are.
LEVELS_MAX = 16
#: An RE2 expression that finds the escapes that may hide a letter, a digit or punctuation. The
#: others stand for quotes, backslashes and whitespace.
HIDING_ESCAPE = (
    r"\\(?:u[0-9a-fA-F]{4}|x[0-9a-fA-F]{2}|/|033)|%[2-7c-fC-F][0-9a-fA-F]|%0[9aAdD]|#0[13]"
    rf'|\x1b[\[(]|{QUOTE_ENTITY}|MESSAGE\\*"\s*:\s*\['
)
#: Finds the start of every escape with a backslash, in the syntax of ``re`` and of RE2.
BACKSLASH_START = r"""\\(?:["'\\/bfnrt]|u[0-9a-fA-F]{4}|x[0-9a-fA-F]{2}|033)"""

_CONTROLS = {b"b": b"\b", b"f": b"\f", b"n": b"\n", b"r": b"\r", b"t": b"\t"}
_QUOTE_ENTITY = re.compile(QUOTE_ENTITY.encode())
_CONTINUATION = "%[89abAB][0-9a-fA-F]"


class Notation(NamedTuple):
    """A way to escape characters."""

    escape: re.Pattern[bytes]
    decode: Callable[[re.Match[bytes]], bytes]
    #: The escapes for the characters of a replacement of which a text has no example.
    spellings: Mapping[bytes, bytes] = {}


def _decode_backslash(found: re.Match[bytes]) -> bytes:
    code = found[0][1:]
    if len(code) == 1:
        return _CONTROLS.get(code, code)
    if code.startswith(b"x"):
        return bytes([int(code[1:], 16)])
    if code.startswith(b"0"):
        return bytes([int(code, 8)])
    units = bytes.fromhex(found[0].replace(b"\\u", b"").decode())
    return units.decode("utf-16-be", "replace").encode()


def _decode_percent(found: re.Match[bytes]) -> bytes:
    return bytes.fromhex(found[0].replace(b"%", b"").decode())


def _decode_control(found: re.Match[bytes]) -> bytes:
    return bytes([int(found[0][1:], 8)]) if found.lastgroup == "octal" else b""


#: Colour codes, which stand for nothing.
COLOURS = Notation(re.compile(COLOUR.pattern.encode()), _decode_control)
#: Colour codes, and rsyslog's notation for tabs and line breaks.
CONTROLS = Notation(
    re.compile(f"{COLOUR.pattern}|#(?P<octal>01[125])(?![0-9]{{1,3}}\\b(?!\\.[0-9]))".encode()),
    _decode_control,
)
#: The escapes of JSON, logfmt, nginx and Python.
BACKSLASHES = Notation(
    re.compile(
        rb"\\u[dD][89abAB][0-9a-fA-F]{2}\\u[dD][c-fC-F][0-9a-fA-F]{2}|" + BACKSLASH_START.encode()
    ),
    _decode_backslash,
    {b"\\": b"\\\\"},
)
#: The only escape within the single quotes of a shell.
SHELL_QUOTES = Notation(re.compile(SHELL_QUOTE.encode()), lambda _: b"'")
#: The only escape within a quoted field of CSV.
CSV_QUOTES = Notation(re.compile(b'""'), lambda _: b'"')
#: The escapes of HTML and XML for their own punctuation.
ENTITIES = Notation(
    re.compile(f"{QUOTE_ENTITY}|&(?:amp|lt|gt);".encode()),
    lambda found: html.unescape(found[0].decode()).encode(),
)
#: Only text in UTF-8 is decoded, so that SQL's ``LIKE '%david@example.com%'`` keeps its letters.
PERCENTS = Notation(
    re.compile(
        (
            "%(?![0-9]{13,19}%')(?:[2-7][0-9a-fA-F]|0[9aAdD]|1[bB]"
            f"|[cdCD][0-9a-fA-F]{_CONTINUATION}|[eE][0-9a-fA-F](?:{_CONTINUATION}){{2}}"
            f"|[fF][0-4](?:{_CONTINUATION}){{3}})"
        ).encode()
    ),
    _decode_percent,
    {b'"': b"%22", b"\\": b"%5C"},
)


class _Escapes(NamedTuple):
    """The positions of each escape in the source, and of its bytes in the result."""

    source_starts: list[int]
    source_ends: list[int]
    starts: list[int]
    ends: list[int]


class Unescaped:
    """A text without one level of escapes."""

    def __init__(self, source: bytes, notation: Notation) -> None:
        self._source = source
        self._notation = notation
        self.text = notation.escape.sub(notation.decode, source)

    def source_span(self, start: int, end: int) -> tuple[int, int]:
        """Return the part of the source that spells a part of the text, with whole escapes."""
        source_starts, source_ends, starts, ends = self._escapes
        index = bisect_right(starts, start) - 1
        if index >= 0:
            is_within = start < ends[index]
            start = source_starts[index] if is_within else source_ends[index] + start - ends[index]
        index = bisect_left(starts, end) - 1
        if index >= 0:
            end = source_ends[index] + max(end - ends[index], 0)
        return start, end

    def spelled(self, text: bytes) -> bytes:
        """Escape the punctuation of a replacement in the way that the source does."""
        return re.sub(rb"[^\w*-]", lambda found: self._spellings.get(found[0], found[0]), text)

    @cached_property
    def _spellings(self) -> dict[bytes, bytes]:
        escapes = reversed(list(self._notation.escape.finditer(self._source)))
        spellings = {self._notation.decode(found): found[0] for found in escapes}
        return {**self._notation.spellings, **spellings}

    @cached_property
    def _escapes(self) -> _Escapes:
        escapes = _Escapes([], [], [], [])
        removed_bytes = 0
        for found in self._notation.escape.finditer(self._source):
            start, end = found.span()
            escapes.source_starts.append(start)
            escapes.source_ends.append(end)
            escapes.starts.append(start - removed_bytes)
            removed_bytes += end - start - len(self._notation.decode(found))
            escapes.ends.append(end - removed_bytes)
        return escapes


def without_controls(text: bytes) -> Unescaped | None:
    """Return a text without ``CONTROLS``, or None if it has none."""
    if (b"\x1b" in text or b"#0" in text) and CONTROLS.escape.search(text):
        return Unescaped(text, CONTROLS)
    return None


def without_entities(text: bytes) -> Unescaped | None:
    """Return a text without ``ENTITIES``, or None if they hide no quote. ``fully_unescaped`` keeps
    them, because the hashes of stored secrets depend on its result."""
    return Unescaped(text, ENTITIES) if _QUOTE_ENTITY.search(text) else None


def unescaped(text: bytes) -> Unescaped | None:
    """Return a text without its outermost level of escapes, or None if it has no escapes. A URL is
    more often within a quoted text than the reverse, so percent-encoding comes last."""
    if b"\\" in text and BACKSLASHES.escape.search(text):
        return Unescaped(text, BACKSLASHES)
    if b"%" in text and PERCENTS.escape.search(text):
        return Unescaped(text, PERCENTS)
    return None


def fully_unescaped(text: bytes) -> bytes:
    """Return a text without any level of escapes."""
    for _ in range(LEVELS_MAX):
        level = without_controls(text) or unescaped(text)
        if level is None:
            break
        text = level.text
    return text
