"""A line that is too large for one record is stored in pieces, which share an id. No I/O."""

from bisect import bisect_left
from collections.abc import Iterable, Iterator
from secrets import token_hex

from millstream.logging.cut_points import VALUE_LENGTH_MAX, cut_points
from millstream.record.reserved_headers import SPLIT_HEADER, SPLIT_ID

#: An unfinished line is held up to this size, so that its time and its secrets are found in the
#: whole line. Its pieces fit into one batch, and reading it is one step of the event loop.
WHOLE_LINE_BYTES_MAX = 8 * 1024 * 1024
_ID_DIGITS = 16
#: The size of the header's name and value.
SPLIT_HEADER_BYTES = len(SPLIT_HEADER) + _ID_DIGITS
#: Begins the id of a line that the policies have kept as a whole, before a broker has split it.
#: Only a leader of 0.7.0 reads it, and would otherwise ignore the conditions of its masks.
KEPT_ID_PREFIX = "0000"
# A searched text is least likely to contain the first of these, so a piece ends with it if that
# makes the piece at most this much shorter.
_PREFERRED_ENDINGS = "\n,;\t"
_PREFERENCE_LENGTH = 256


def split_point(data: bytes, start: int, end: int) -> int:
    """Return where to split UTF-8 text at or before ``end``, if possible between values."""
    # Latin-1 has a character for each byte.
    text = data[start : end + min(end - start, VALUE_LENGTH_MAX) + 2].decode("latin-1")
    if length := piece_length(text, end - start):
        return start + length
    return next((at for at in range(end, max(start, end - 4), -1) if data[at] & 0xC0 != 0x80), end)


def piece_length(text: str, length_max: int) -> int:
    """Return the length of a first piece that ends between values, or 0 if there is none."""
    reach = min(length_max - 1, VALUE_LENGTH_MAX)
    # If a value does not fit into a piece, the values inside it still may.
    for value_length_max in (reach, reach // 4, 0):
        if points := cut_points(text, length_max - reach, length_max, value_length_max):
            nearby = points[bisect_left(points, points[-1] - _PREFERENCE_LENGTH) :]
            by_ending = {text[point - 1]: point for point in nearby}
            return next(filter(None, map(by_ending.get, _PREFERRED_ENDINGS)), points[-1])
    return 0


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


def kept_split_id(split_id: str) -> str:
    """Return the id for the pieces of a line that the policies have kept as a whole."""
    return KEPT_ID_PREFIX + split_id[len(KEPT_ID_PREFIX) :]


def unchecked_split_id(split_id: str) -> str:
    """Return an id that does not begin with ``KEPT_ID_PREFIX`` by chance."""
    return "1" + split_id[1:] if split_id.startswith(KEPT_ID_PREFIX) else split_id


def split_ids_in(headers: Iterable[tuple[str, bytes | None]]) -> list[str]:
    """Return the ids of the lines that a record is a piece of."""
    return [
        value.decode()
        for name, value in headers
        if name == SPLIT_HEADER and value and SPLIT_ID.fullmatch(value)
    ]
