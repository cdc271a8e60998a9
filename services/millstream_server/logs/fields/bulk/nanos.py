"""The nanoseconds of many lines.

A record's timestamp has milliseconds, but its line may have a finer time, by which searches sort
it. If the line has ``12:00:00.123456Z`` and the timestamp is that millisecond, the column holds
456,000.
"""

import re
from collections import defaultdict
from datetime import UTC
from itertools import chain, count, repeat
from operator import add, itemgetter

import numpy as np
from numpy.typing import NDArray

from millstream_server.logs.columns import byte_kernels
from millstream_server.logs.columns.buffers import listed, taken
from millstream_server.logs.columns.header_sets import HeaderSets
from millstream_server.logs.columns.lists import Objects, booleans_of, integers_of, objects_of
from millstream_server.logs.columns.table import Integers, group_rows
from millstream_server.logs.fields.bulk.layers.groups import is_json
from millstream_server.logs.fields.bulk.origins import PushedSets
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.logs.fields.times.fine_time import (
    NANOS_PER_MS,
    TIMESTAMPS_MS,
    ZONE_OFFSETS_MS,
    finer_digits,
    nanos_of,
)
from millstream_server.logs.fields.times.line_time import BEFORE_TIME, TIME_KEYS
from millstream_server.logs.formats.times import TIME, matched_time_ns, parse_time_ns

_ZERO_DIGITS = bytes.maketrans(b"123456789", b"0" * 9)
# The usual notation of a time in JSON, with zeros for its digits.
_NOTATION = re.compile(rb"0000-00-00T00:00:00\.(0{1,9})(?:Z|[-+]00:00)\n")
# The position of the minutes, and the nanoseconds that each character from there on stands for.
_MINUTES_AT = len("0000-00-00T00:")
_WEIGHTS_NS = np.array([600e9, 60e9, 0, 10e9, 1e9, 0, *10 ** np.arange(8, -1, -1)], np.int64)
# These times fit into 64 bits. They exclude the start of 1970, which the parser ignores.
_TIMES_NS = range(10**18, 9 * 10**18)
_UNKNOWN = -1
_DAY_MS = 86_400_000
# The index of the fraction among the groups of ``TIME``.
_FRACTION = 2


def line_nanos(lines: ParsedLines, timestamps_ms: Integers) -> NDArray[np.int32]:
    """Return ``record_nanos`` for each record. Each step leaves fewer rows to the next."""
    nanos = _pushed_nanos(lines.raw.headers)
    if lines.raw.is_event is not None:  # An event's times are only data.
        nanos[lines.raw.is_event & (nanos == _UNKNOWN)] = 0
    is_open = nanos == _UNKNOWN
    if not is_open.any():
        return nanos
    nanos[is_open] = _json_nanos(lines, timestamps_ms)[is_open]
    rows = np.flatnonzero(is_open & (nanos != 0))
    patterns = map(finer_digits, (timestamps_ms[rows] % 1000).tolist())
    found = map(re.Pattern.search, patterns, listed(taken(lines.raw.values, rows), b""))
    nanos[rows] *= booleans_of(found)
    rows = np.flatnonzero(nanos == _UNKNOWN)
    nanos[rows] = _text_nanos(listed(taken(lines.raw.values, rows), b""), timestamps_ms[rows])
    rows = np.flatnonzero(nanos == _UNKNOWN)
    unknown = listed(taken(lines.raw.values, rows), None)
    nanos[rows] = list(map(nanos_of, unknown, timestamps_ms[rows].tolist()))
    return nanos


def _pushed_nanos(headers: HeaderSets) -> NDArray[np.int32]:
    """Return the nanoseconds of the lines that Loki's API received. The others are unknown."""
    sets = PushedSets.of(headers.distinct)
    pushed = sets.nanos[headers.codes] + headers.nanos
    return np.where(sets.is_pushed[headers.codes], pushed, _UNKNOWN).astype(np.int32)


def _json_nanos(lines: ParsedLines, timestamps_ms: Integers) -> Integers:
    """Return the nanoseconds that follow from the times which are already decoded."""
    nanos = np.full(len(lines), _UNKNOWN)
    for group in filter(is_json, chain(*lines.layers.depths[:1])):
        key = next((key for key in TIME_KEYS if key in group.members.keys), None)
        if key is None or not lines.layers.is_written(group):
            continue
        times_ns = _uniform_times_ns(group.values(key).tolist())
        if times_ns is not None:
            times_ms, own = np.divmod(times_ns, NANOS_PER_MS)
            is_known = (own == 0) | (times_ms == timestamps_ms[group.rows])
            nanos[group.rows] = np.where(is_known, own, _UNKNOWN)
    return nanos


def _text_nanos(values: list[bytes], timestamps_ms: Integers) -> Integers:
    """Return the nanoseconds of the texts that have a time with a decimal fraction at their start.
    The parser reads one time of each minute, and the others follow from their seconds."""
    nanos = np.full(len(values), _UNKNOWN)
    matches = _leading_times(list(map(bytes.decode, values, repeat("utf-8"), repeat("replace"))))
    is_usual = (timestamps_ms >= TIMESTAMPS_MS.start) & (timestamps_ms < TIMESTAMPS_MS.stop)
    rows = np.flatnonzero(booleans_of(matches) & is_usual)
    # A missing fraction is read as a colon, after which a count of milliseconds would follow.
    separators = map(itemgetter(_FRACTION), map(re.Match.groups, matches[rows], repeat(":")))
    rows = rows[~booleans_of(map(str.startswith, separators, repeat(":")))]
    if not len(rows):
        return nanos
    minutes, seconds, fractions, *rest = zip(*map(re.Match.groups, matches[rows]), strict=True)
    digits = map(str.ljust, map(itemgetter(slice(1, None)), fractions), repeat(9), repeat("0"))
    in_minute_ns = integers_of(map(int, map(add, seconds, digits)), len(rows))
    numbers: dict[tuple[str | None, ...], int] = defaultdict(count().__next__)
    codes = integers_of(map(numbers.__getitem__, zip(minutes, *rest, strict=True)), len(rows))
    groups, examples = group_rows(len(rows), [codes, timestamps_ms[rows] // _DAY_MS])
    starts_ms = np.zeros(len(examples), np.int64)
    is_valid = np.zeros(len(examples), bool)
    for group, example in enumerate(examples.tolist()):
        row = rows[example]
        time_ns = matched_time_ns(matches[row], UTC, timestamps_ms.item(row) * NANOS_PER_MS)
        if time_ns is not None:
            starts_ms[group] = (time_ns - in_minute_ns.item(example)) // NANOS_PER_MS
            is_valid[group] = True
    in_minute_ms, own = np.divmod(in_minute_ns, NANOS_PER_MS)
    shifts_ms = starts_ms[groups] + in_minute_ms - timestamps_ms[rows]
    nanos[rows] = own * (is_valid[groups] & np.isin(shifts_ms, ZONE_OFFSETS_MS))
    return nanos


def _leading_times(texts: list[str]) -> Objects:
    """Return the match of ``TIME`` that ``line_time_ns`` finds at the start of each text."""
    items = objects_of(texts, len(texts))
    matches: Objects = np.full(len(texts), None, object)
    is_text = ~booleans_of(map(str.startswith, texts, repeat("{")))
    prefixes = objects_of(map(BEFORE_TIME.match, texts), len(texts))
    rows = np.flatnonzero(is_text & booleans_of(prefixes))
    starts = map(re.Match.end, prefixes[rows])
    matches[rows] = objects_of(map(TIME.match, items[rows], starts), len(rows))
    rows = np.flatnonzero(is_text & ~booleans_of(matches))
    matches[rows] = objects_of(map(TIME.match, items[rows]), len(rows))
    return matches


def _uniform_times_ns(times: list[str]) -> Integers | None:
    """Parse times, if all are valid and have the same usual notation. The parser reads one time of
    each hour and zone, and the others follow from their digits."""
    try:
        joined = "\n".join([*times, ""]).encode()
    except TypeError, UnicodeEncodeError:  # A time is no text, or has a lone surrogate.
        return None
    zeroed = byte_kernels.translate(joined, _ZERO_DIGITS)
    width = len(joined) // len(times)
    notation = _NOTATION.fullmatch(zeroed, 0, width)
    if not notation or zeroed != notation[0] * len(times):
        return None
    characters = np.frombuffer(joined, np.uint8).reshape(-1, width) - np.uint8(ord("0"))
    digits = characters[:, _MINUTES_AT : notation.end(1)]
    if digits[:, [0, 3]].max() > 5:  # The minutes or the seconds are above 59.
        return None
    within_hour_ns: Integers = digits @ _WEIGHTS_NS[: digits.shape[1]]
    digits[:] = 0
    hours = characters.view(f"S{width}").ravel()
    firsts = np.flatnonzero(np.append(True, hours[1:] != hours[:-1]))
    firsts_ns = [parse_time_ns(times[first]) or 0 for first in firsts.tolist()]
    if not all(time_ns in _TIMES_NS for time_ns in firsts_ns):
        return None
    hours_ns = np.array(firsts_ns) - within_hour_ns[firsts]
    within_hour_ns += np.repeat(hours_ns, np.diff(firsts, append=len(times)))
    return within_hour_ns
