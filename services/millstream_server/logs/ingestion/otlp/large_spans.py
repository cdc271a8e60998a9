"""Shortens the line of a span that is too large for its topic. Does no I/O.

A rejected span would leave a hole in its trace, usually at the request with the huge exception or
statement. The longest values lose their middle instead, as in the lines of ``millstream.logging``.
The IDs, the times and the status are too short to be affected. The caller applies the topic's masks
first, because a mask may not recognize a part of a secret.
"""

from collections import deque
from itertools import islice
from typing import Any

import msgspec

from millstream.logging.shortening import DEPTH_MAX, MARK, without_middle
from millstream.logging.strict_json import unused_name
from millstream_server.logs.fields.stack_traces.exceptions import exceptions_in
from millstream_server.logs.ingestion.otlp.core_fields import json_text

SHORTENED_WARNING = (
    "a span exceeds its topic's max.message.bytes, so it is stored with shortened values and the "
    "field shortened_from_bytes"
)

# With this limit, an event or a link still keeps all of its own fields.
_CHARACTERS_MIN = 512
_CHARACTERS_PER_MEMBER = 64
_DROPPED_COUNTS = {"events": "dropped_events_count", "links": "dropped_links_count"}
# These are left out if shortening is not enough, beginning with the first.
_DISPENSABLE = ("scope_attributes", "events", "links", "attributes", "trace_state", "error")
# A line of an exception keeps this many characters at each end. Its type is within the first few.
_LINE_END_LENGTH = 1500
_HEADING_LENGTH_MAX = 300
_ATTEMPTS_MAX = 100

# A number keeps its spelling.
_decode = msgspec.json.Decoder(dict[str, Any], float_hook=msgspec.Raw).decode


def shortened_span(line: bytes, bytes_max: int) -> bytes:
    """Reduce a span to ``bytes_max`` bytes, or as far as possible if that is too few."""
    if len(line) <= bytes_max:
        return line
    try:
        span = _decode(line)
    except ValueError, RecursionError:  # A mask's expression may have replaced any text.
        return line
    span["shortened_from_bytes"] = len(line)
    exception = span.get("exception")
    if isinstance(exception, str):
        _remove_copies(exception, span)
        if len(line := json_text(span)) <= bytes_max:
            return line
        span["exception"] = _shortened_exception(exception, bytes_max // 3)
    limited = [value for name, value in span.items() if name != "exception"]
    characters = bytes_max
    while True:
        characters = max(_CHARACTERS_MIN, characters // 2)
        # Finding the cut points takes far longer than this estimate.
        if characters > _CHARACTERS_MIN and _text_length(limited, characters) > bytes_max:
            continue
        short = _with_limit(span, characters)
        line = json_text(short)
        if len(line) <= bytes_max or characters == _CHARACTERS_MIN:
            break
    for name in _DISPENSABLE:
        if len(line) > bytes_max and name in short:
            _count_dropped(short, name, short.pop(name))
            line = json_text(short)
    if len(line) > bytes_max and isinstance(exception, str):  # The span matters more.
        line = json_text(
            short | {"exception": _shortened_value(exception, _CHARACTERS_MIN // 4, 1)}
        )
    return line


def _remove_copies(exception: str, span: dict[str, Any]) -> None:
    """The field ``exception`` repeats the stack trace of an event or of the attributes."""
    events = span.get("events")
    for owner in [span, *events] if isinstance(events, list) else [span]:
        match owner:
            case {"attributes": {"exception.stacktrace": str(stack)} as attributes}:
                if len(stack) > len(MARK) and exception.startswith(stack.rstrip("\n")):
                    attributes["exception.stacktrace"] = MARK


def _text_length(value: Any, characters: int) -> int:
    """Estimate the length of the strings in a value after ``_shortened_value``."""
    if isinstance(value, dict):
        value = list(value.values())
    if isinstance(value, list):
        kept = value[: characters // _CHARACTERS_PER_MEMBER]
        return sum(_text_length(member, characters) for member in kept)
    return min(len(value), characters) if isinstance(value, str) else 0


def _with_limit(span: dict[str, Any], characters: int) -> dict[str, Any]:
    """Limit the length of all texts, objects and arrays, except for the exception."""
    short = dict(span)
    half = characters // _CHARACTERS_PER_MEMBER // 2
    for name, value in span.items():
        if name in _DROPPED_COUNTS and isinstance(value, list):
            kept = value[:half] + value[half:][-half:]
            short[name] = [_shortened_value(member, characters, 1) for member in kept]
            _count_dropped(short, name, value[half:-half])
        elif name != "exception" and name not in _DROPPED_COUNTS.values():
            short[name] = _shortened_value(value, characters, 1)
    return short


def _shortened_value(value: Any, characters: int, depth: int) -> Any:
    """Limit the strings of a JSON value to ``characters``, and its containers in proportion."""
    if isinstance(value, str):
        half = (characters - len(MARK)) // 2
        return value if len(value) <= characters else without_middle(value, half)
    if not isinstance(value, dict | list):
        return value
    if depth >= DEPTH_MAX:
        return MARK
    items_max = characters // _CHARACTERS_PER_MEMBER
    if isinstance(value, list):
        items = [_shortened_value(item, characters, depth + 1) for item in islice(value, items_max)]
        return [*items, MARK] if len(value) > items_max else items
    kept: dict[str, Any] = {}
    for name, item in islice(value.items(), items_max):
        short_name = unused_name(_shortened_value(name, characters, depth), kept)
        kept[short_name] = _shortened_value(item, characters, depth + 1)
    if len(kept) < len(value):
        kept[MARK] = f"{len(value) - len(kept)} more fields"
    return kept


def _count_dropped(span: dict[str, Any], name: str, dropped: object) -> None:
    if name in _DROPPED_COUNTS and isinstance(dropped, list) and dropped:
        earlier = span.get(_DROPPED_COUNTS[name])
        span[_DROPPED_COUNTS[name]] = len(dropped) + (earlier if type(earlier) is int else 0)


def _shortened_exception(text: str, bytes_max: int) -> str:
    """Leave out lines, but none that the exception's pattern needs. Their places differ between
    languages, so each removal is tried. If it changes the parsed exception, so are its halves."""
    if len(json_text(text)) <= bytes_max:
        return text
    lines = list(map(_shortened_line, text.split("\n")))
    text = "\n".join(lines)
    wanted = exceptions_in(text)
    # The first ranges spare the ends, which a reader needs most.
    head = max(1, _count_within(lines, bytes_max // 3))
    tail = max(head, len(lines) - _count_within(lines[::-1], bytes_max // 3))
    pending = deque([(head, tail)])
    ends = [(1, head), (tail, len(lines) - 1)]
    removed: list[tuple[int, int]] = []
    for _ in range(_ATTEMPTS_MAX):
        if len(json_text(text)) <= bytes_max or not (pending or ends):
            break
        begin, end = pending.popleft() if pending else ends.pop()
        if begin >= end:
            continue
        shorter = _without(lines, sorted([*removed, (begin, end)]))
        if exceptions_in(shorter) == wanted:
            text = shorter
            removed.append((begin, end))
        elif end - begin > 1:
            middle = (begin + end) // 2
            pending += [(begin, middle), (middle, end)]
    return text


def _shortened_line(line: str) -> str:
    if len(line) <= 3 * _LINE_END_LENGTH:
        return line
    start = line.rfind(": ", 0, _HEADING_LENGTH_MAX) + 1
    return line[:start] + without_middle(line[start:], _LINE_END_LENGTH)


def _count_within(lines: list[str], bytes_max: int) -> int:
    """Return the number of the first lines that have at most this size together."""
    for count, line in enumerate(lines):
        bytes_max -= len(json_text(line))
        if bytes_max < 0:
            return count
    return len(lines)


def _without(lines: list[str], ranges: list[tuple[int, int]]) -> str:
    """Remove sorted ranges. A mark on a line of its own would interrupt the stack trace."""
    kept: list[str] = []
    reached = 0
    for begin, end in ranges:
        if begin > reached:
            kept += [*lines[reached : begin - 1], f"{lines[begin - 1]} {MARK}"]
        reached = end
    return "\n".join(kept + lines[reached:])
