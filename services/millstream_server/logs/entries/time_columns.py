"""Reads the times of many lines at once, with loops that run in C.

The notations, and the places at which a line has its time, are those of ``logs.line``. Its parser
converts one example of each minute, and only the seconds are added here. For example, the times
``10:20:07.5`` and ``10:20:09.25`` of one day are 7,500 and 9,250 ms after the same minute.
"""

import re
from collections.abc import Callable, Iterable, Sequence
from datetime import tzinfo
from functools import cache, partial
from itertools import compress, count, repeat
from operator import add, itemgetter, mul
from typing import Any

import msgspec

from millstream_server.logs.line.formats.times import TIME, matched_time_ns
from millstream_server.logs.line.line_time import BEFORE_TIME, decode_json_times

#: Converts a match of ``TIME`` to nanoseconds, or returns None if it is no valid time.
TimeConverter = Callable[[re.Match[str]], int | None]

_NS_PER_MS = 1_000_000
# Stays negative when the seconds are added.
_INVALID_MINUTE_MS = -(10**6)
_first_three_digits = itemgetter(slice(1, 4))


def usual_times_ms(texts: Sequence[str], zone: tzinfo, now_ns: int, day_first: bool) -> list[int]:
    """Return the time of each line that begins with one, or has one in a member of its JSON. The
    result for any other line is not positive, and ``line_time_ns`` must decide."""
    matches = dict(enumerate(map(_leading_time().match, texts)))
    is_json = list(map(str.startswith, texts, repeat("{")))
    if any(is_json):
        members = _first_time_members(list(compress(texts, is_json)))
        matches.update(zip(compress(count(), is_json), map(TIME.fullmatch, members), strict=True))
    convert = partial(matched_time_ns, zone=zone, reference_ns=now_ns, day_first=day_first)
    return matched_times_ms(list(matches.values()), convert)


def matched_times_ms(matches: Sequence[re.Match[str] | None], convert: TimeConverter) -> list[int]:
    """Return the time of each match of ``TIME``. The result is 0 where there is no match, and
    negative for an invalid time."""
    found = list(filter(None, matches))
    if not found:
        return [0] * len(matches)
    groups = map(re.Match.groups, found, repeat(""))
    minutes, seconds, fractions, *others = zip(*groups, strict=True)
    milliseconds = map(str.ljust, map(_first_three_digits, fractions), repeat(3), repeat("0"))
    offsets_ms = list(map(int, map(add, seconds, milliseconds)))
    # The digits after a colon are no decimal fraction, so each such text needs its own example.
    counts = map(mul, fractions, map(str.startswith, fractions, repeat(":")))
    keys = list(zip(minutes, counts, *others, strict=True))
    starts_ms = {}
    for key, example in dict(zip(keys, count())).items():
        time_ns = convert(found[example])
        if time_ns is None:
            starts_ms[key] = _INVALID_MINUTE_MS
        else:
            starts_ms[key] = time_ns // _NS_PER_MS - offsets_ms[example]
    times_ms = map(add, map(starts_ms.__getitem__, keys), offsets_ms)
    by_index = dict(zip(compress(count(), matches), times_ms, strict=True))
    return list(map(by_index.get, range(len(matches)), repeat(0)))


@cache  # Compiling on first use keeps the start of a command fast.
def _leading_time() -> re.Pattern[str]:
    """Return a pattern with the groups of ``TIME``."""
    return re.compile(rf"(?>{BEFORE_TIME.pattern})?(?a:{TIME.pattern})")


def _first_time_members(objects: Sequence[str]) -> Iterable[str]:
    """Return the text of the first of ``TIME_KEYS`` in each object, or nothing."""
    decoded: list[Any] = []
    remaining = map(decode_json_times, objects)
    while len(decoded) < len(objects):
        try:
            decoded.extend(remaining)
        except (ValueError, RecursionError):  # The list keeps the objects before the invalid one.
            decoded.append(decode_json_times("{}"))
    present = map(filter, repeat(None), map(msgspec.structs.astuple, decoded))
    first_values = list(map(next, present, repeat("")))
    are_texts = map(isinstance, first_values, repeat(str))
    by_index = dict(compress(enumerate(first_values), are_texts))
    return map(by_index.get, range(len(objects)), repeat(""))
