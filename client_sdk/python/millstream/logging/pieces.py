"""Stores a line that is too large for one record in *pieces*, which share an id. No I/O.

Plain text is simply divided. The first piece of a JSON line is the shortened object, so that a
query finds its fields. The other pieces hold the removed text, with its mark before each part::

    {"body": "GET /cart [...shortened...](text 1 of 5be1c0de5be1c0de) 200", "level": "error"}
    [...shortened...](text 1 of 5be1c0de5be1c0de)and so on, for a megabyte

The id in a mark keeps the line's own text from being taken for one. ``whole_line`` returns the
original bytes, which masks and erasures examine. The logging handler, ``millstream ship`` and the
brokers all use this module.
"""

import re
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence

from millstream.logging.cut_points import VALUE_LENGTH_MAX, cut_points
from millstream.logging.shortening import MARK, WRAPPERS, Removed, shortened_json

#: An unfinished line is held up to this size, so that its time and its secrets are found in the
#: whole line. Its pieces fit into one batch, and reading it is one step of the event loop.
WHOLE_LINE_BYTES_MAX = 8 * 1024 * 1024
# A searched text is least likely to contain the first of these, so a piece ends with it if that
# makes the piece at most this much shorter.
_PREFERRED_ENDINGS = "\n,;\t"
_PREFERENCE_LENGTH = 256


def split_line(line: bytes, bytes_max: int, split_id: str) -> list[bytes]:
    """Return the pieces of a line, which have at most ``bytes_max`` bytes each."""
    if len(line) <= bytes_max:
        return [line]

    def mark(number: int, removed: Removed) -> str:
        return f"{MARK}({removed} {number} of {split_id})"

    # A piece is split again if a limit is lowered. Its marks must stay unique.
    has_marks = f" of {split_id})".encode() in line
    shortened = None if has_marks else shortened_json(line, bytes_max, mark)
    if shortened is None:
        return list(pieces_of(line, bytes_max))
    short, cuts = shortened
    removed_text = b"".join(
        mark(number, cut.removed).encode() + line[cut.start : cut.end]
        for number, cut in enumerate(cuts, 1)
    )
    return [short, *pieces_of(removed_text, bytes_max)]


def whole_line(pieces: Iterable[bytes], split_ids: Sequence[str]) -> bytes:
    """Reverse ``split_line``, given the ids in the pieces' headers. If pieces are missing, the
    result still has all text of the others. A line that was sent again is returned again."""
    ids = "|".join(split_ids)
    pattern = rf"{re.escape(MARK)}\(({'|'.join(Removed)}) \d+ of (?:{ids})\)".encode()
    attempts: list[list[bytes]] = []
    for piece in pieces:
        if not attempts or (piece == attempts[0][0] and re.search(pattern, piece)):
            attempts.append([])
        attempts[-1].append(piece)
    return b"".join(_restored(b"".join(attempt), pattern) for attempt in attempts)


def _restored(text: bytes, mark_pattern: bytes) -> bytes:
    """Move each removed text to the place of its mark."""
    # The first occurrence of a mark is the place of the text that follows the second.
    places: dict[bytes, re.Match[bytes]] = {}
    labels: list[re.Match[bytes]] = []
    for mark in re.finditer(mark_pattern, text):
        if labels or places.setdefault(mark[0], mark) is not mark:
            labels.append(mark)
    if not labels:
        return text
    ends = [*(label.start() for label in labels[1:]), len(text)]
    parts: list[bytes] = []
    position = 0
    for label, end in zip(labels, ends, strict=True):
        start_of_place, end_of_place = _with_wrapper(places.get(label[0], label))
        if not position <= start_of_place <= end_of_place <= labels[0].start():
            return text
        parts += text[position:start_of_place], text[label.end() : end]
        position = end_of_place
    return b"".join(parts) + text[position : labels[0].start()]


def _with_wrapper(mark: re.Match[bytes]) -> tuple[int, int]:
    """Return the range of the JSON that stands for some removed text."""
    before, after = WRAPPERS[Removed(mark[1].decode())].split("{}")
    following = mark.string[mark.end() : mark.end() + 1024]
    backslashes = len(following) - len(following.lstrip(b"\\"))
    return (
        mark.start() - len(before) - backslashes * before.count('"'),
        mark.end() + len(after) + backslashes * after.count('"'),
    )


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
