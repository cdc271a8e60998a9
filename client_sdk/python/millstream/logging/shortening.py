"""Shortens a formatted log line that is too large for one record."""

import json
from itertools import islice
from typing import Any

from millstream.logging.cut_points import VALUE_LENGTH_MAX, cut_points
from millstream.logging.strict_json import encode, unused_name

#: Stands for the part of a value that was left out.
MARK = "[...shortened...]"
# These fields remain when other fields have to be left out.
_ESSENTIAL = frozenset(
    [
        "time",
        "level",
        "logger",
        "message",
        "event",
        "exception",
        "stack",
        "service",
        "host",
        "pid",
        "trace_id",
        "span_id",
    ]
)
# A string of this length is never shortened, so the time and the level stay intact.
_CHARACTERS_MIN = 48
_CHARACTERS_PER_ITEM = 64
_DEPTH_MAX = 8


def shorten(line: bytes, bytes_max: int) -> bytes:
    """Reduce a line to ``bytes_max`` bytes, or as far as possible if that is too few.

    A JSON object stays a JSON object: its longest strings lose their middle, and its longest
    arrays and objects lose their end. Any other line loses its middle.
    """
    if len(line) <= bytes_max:
        return line
    try:
        fields = json.loads(line)
    except ValueError, RecursionError:
        fields = None
    if not isinstance(fields, dict):
        half = max(1, (bytes_max - len(MARK)) // 2)
        # Latin-1 has a character for each byte.
        short = without_middle(line.decode("latin-1"), half).encode("latin-1")
        return short.decode(errors="ignore").encode()
    characters = bytes_max
    while True:
        characters = max(_CHARACTERS_MIN, characters // 2)
        line = encode(shorten_value(fields, characters, 0)).encode()
        if len(line) <= bytes_max or characters == _CHARACTERS_MIN:
            return line


def without_middle(text: str, half: int) -> str:
    """Keep up to ``half`` characters at each end. A mask would not recognize a part of a secret, so
    a value at either cut is left out whole, unless it is too long to be a secret."""
    head_end, _ = _value_around(text, half)
    _, tail_start = _value_around(text, len(text) - half)
    # A longer text that is one value, such as an encoded body, keeps its ends instead of vanishing.
    if (head_end, tail_start) == (0, len(text)) and len(text) > VALUE_LENGTH_MAX:
        head_end, tail_start = half, len(text) - half
    return text[:head_end] + MARK + text[tail_start:]


def _value_around(text: str, position: int) -> tuple[int, int]:
    """Return the nearest cut points before and after a position, or twice the position."""
    first = max(0, position - VALUE_LENGTH_MAX)
    last = min(len(text), position + VALUE_LENGTH_MAX)
    before = cut_points(text, first, position) or ([0] if first == 0 else [])
    after = cut_points(text, position, last) or ([last] if last == len(text) else [])
    return (before[-1], after[0]) if before and after else (position, position)


def shorten_value(value: Any, characters: int, depth: int) -> Any:
    """Limit the strings of a JSON value to ``characters``, and its containers in proportion."""
    if isinstance(value, str):
        half = (characters - len(MARK)) // 2
        return value if len(value) <= characters else without_middle(value, half)
    if not isinstance(value, dict | list):
        return value
    if depth >= _DEPTH_MAX:
        return MARK
    items_max = characters // _CHARACTERS_PER_ITEM
    if isinstance(value, list):
        items = [shorten_value(item, characters, depth + 1) for item in islice(value, items_max)]
        return [*items, MARK] if len(value) > items_max else items
    kept: dict[str, Any] = {}
    for number, (name, item) in enumerate(value.items()):
        if number < items_max or (depth == 0 and name in _ESSENTIAL):
            short_name = unused_name(shorten_value(name, characters, depth), kept)
            kept[short_name] = shorten_value(item, characters, depth + 1)
    if len(kept) < len(value):
        kept[MARK] = f"{len(value) - len(kept)} more fields"
    return kept
