"""A line that is too large for one record is stored in pieces, which share an id. No I/O."""

import re
from collections.abc import Iterable, Iterator
from secrets import token_hex

SPLIT_HEADER = "split_line"
_ID_DIGITS = 16
#: The size of the header's name and value.
SPLIT_HEADER_BYTES = len(SPLIT_HEADER) + _ID_DIGITS
_ID = re.compile(b"[0-9a-f]{%d}" % _ID_DIGITS)
_WORD_BYTES_MAX = 256
# A searched text is least likely to contain the first of these.
_SEPARATORS = b'\n,;\t &|">'


def split_point(data: bytes, start: int, end: int) -> int:
    """Return where to split UTF-8 text at or before ``end``, if possible between values."""
    for separator in _SEPARATORS:
        found = data.rfind(separator, max(start + 1, end - _WORD_BYTES_MAX), end - 1)
        if found >= 0:
            return found + 1
    return next((at for at in range(end, max(start, end - 4), -1) if data[at] & 0xC0 != 0x80), end)


def pieces_of(line: bytes, bytes_max: int) -> Iterator[bytes]:
    """Yield UTF-8 text in pieces of at most ``bytes_max``. An empty line has one piece."""
    start = 0
    while len(line) - start > bytes_max:
        end = split_point(line, start, start + bytes_max)
        yield line[start:end]
        start = end
    yield line[start:]


def new_split_id() -> str:
    """Return a random id. An erasure removes all records with an id, so lines must not share it."""
    return token_hex(_ID_DIGITS // 2)


def split_ids_in(headers: Iterable[tuple[str, bytes | None]]) -> list[str]:
    """Return the ids of the lines that a record is a piece of."""
    return [
        value.decode()
        for name, value in headers
        if name == SPLIT_HEADER and value and _ID.fullmatch(value)
    ]
