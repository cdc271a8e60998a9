"""The nanoseconds of many lines.

A record's timestamp has milliseconds, but its line may have a finer time, by which searches sort
it. If the line has ``12:00:00.123456Z`` and the timestamp is that millisecond, the column holds
456,000.
"""

import re
from itertools import chain

import numpy as np
import stringzilla
from numpy.typing import NDArray

from millstream_server.logs.columns.buffers import listed, taken
from millstream_server.logs.columns.header_sets import HeaderSets
from millstream_server.logs.columns.lists import mask_of
from millstream_server.logs.columns.parsing.parsed_lines import ParsedLines, is_json
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.line.fine_time import NANOS_PER_MS, finer_digits, nanos_of
from millstream_server.logs.line.formats.times import parse_time_ns
from millstream_server.logs.line.line_time import TIME_KEYS
from millstream_server.logs.line.streams import pushed_nanos

_ZERO_DIGITS = bytes.maketrans(b"123456789", b"0" * 9)
# The usual notation of a time in JSON, with zeros for its digits.
_NOTATION = re.compile(rb"0000-00-00T00:00:00\.(0{1,9})(?:Z|[-+]00:00)\n")
# The position of the minutes, and the nanoseconds that each character from there on stands for.
_MINUTES_AT = len("0000-00-00T00:")
_WEIGHTS_NS = np.array([600e9, 60e9, 0, 10e9, 1e9, 0, *10 ** np.arange(8, -1, -1)], np.int64)
# These times fit into 64 bits. They exclude the start of 1970, which the parser ignores.
_TIMES_NS = range(10**18, 9 * 10**18)
_UNKNOWN = -1


def line_nanos(lines: ParsedLines, timestamps_ms: Integers) -> Integers:
    """Return ``nanos_of`` for each record. Times that are already decoded save most calls."""
    nanos = np.full(len(lines), _UNKNOWN, np.int32)
    for group in filter(is_json, chain(*lines.layers.depths[:1])):
        key = next((key for key in TIME_KEYS if key in group.members.keys), None)
        if key is None or not group.spells_names:
            continue
        times_ns = _uniform_times_ns(group.values(key).tolist())
        if times_ns is not None:
            times_ms, own = np.divmod(times_ns, NANOS_PER_MS)
            is_known = (own == 0) | (times_ms == timestamps_ms[group.rows])
            nanos[group.rows] = np.where(is_known, own, _UNKNOWN)
    rows = np.flatnonzero(nanos)
    patterns = map(finer_digits, (timestamps_ms[rows] % 1000).tolist())
    found = map(re.Pattern.search, patterns, listed(taken(lines.raw.values, rows), b""))
    nanos[rows] *= mask_of(found)
    rows = np.flatnonzero(nanos == _UNKNOWN)
    unknown = listed(taken(lines.raw.values, rows), None)
    nanos[rows] = list(map(nanos_of, unknown, timestamps_ms[rows].tolist()))
    return nanos


def with_pushed_nanos(nanos: Integers, headers: HeaderSets) -> NDArray[np.int32]:
    """Return ``record_nanos`` for each record, given ``nanos_of``."""
    sets = map(headers.distinct.__getitem__, range(len(headers.distinct)))
    of_sets = np.array([_UNKNOWN if each is None else each for each in map(pushed_nanos, sets)])
    pushed = of_sets[headers.codes]
    return np.where(pushed == _UNKNOWN, nanos, pushed + headers.nanos).astype(np.int32)


def _uniform_times_ns(times: list[str]) -> Integers | None:
    """Parse times, if all are valid and have the same usual notation. The parser reads one time of
    each hour and zone, and the others follow from their digits."""
    try:
        joined = "\n".join([*times, ""]).encode()
    except TypeError:
        return None
    zeroed = stringzilla.translate(joined, _ZERO_DIGITS)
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
