"""Reads the times of many lines at once, with loops that run in C.

The notations, and the places at which a line has its time, are those of ``logs.fields``. Its parser
converts one example of each minute, and only the seconds are added here. For example, the times
``10:20:07.5`` and ``10:20:09.25`` of one day are 7,500 and 9,250 ms after the same minute.
"""

import re
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from datetime import tzinfo
from functools import cache, partial
from itertools import compress, count, repeat
from operator import add, itemgetter, lt, mul, not_

import msgspec

from millstream_server.logs.entries.sparse_columns import (
    decoded_by,
    filled,
    found_by,
    mapped,
    where,
    without,
)
from millstream_server.logs.fields.parsing.layers import compiled_formats
from millstream_server.logs.fields.parsing.pairs import WHOLE_LOGFMT
from millstream_server.logs.fields.times.line_time import (
    BEFORE_TIME,
    MAY_HAVE_TIME,
    TIME_KEYS,
    decode_json_times,
)
from millstream_server.logs.formats.table import TEXT_FORMAT_PART, TEXT_FORMAT_START
from millstream_server.logs.formats.times import EPOCH, TIME, matched_time_ns
from millstream_server.logs.parsers.definitions.rule import ParserRule
from millstream_server.logs.parsers.definitions.times import layout_pattern, rule_time_ns

#: Converts the match of a time to nanoseconds, or returns None if it is no valid time.
TimeConverter = Callable[[re.Match[str]], int | None]

#: Stands for the time of a line that must be read on its own, as does any negative number.
UNDECIDED = -1
_NS_PER_MS = 1_000_000
# Stays negative when the seconds are added.
_INVALID_MINUTE_MS = -(10**6)
_LEAP_MINUTE_MS = 61_000
_first_three_digits = itemgetter(slice(1, 4))
# The milliseconds since 1970 have this many digits.
_EPOCH_MS_DIGITS = 13
_TIME_KEY = rf"(?:{'|'.join(TIME_KEYS)})="
# The value of the only pair with a time, in a line of logfmt.
_LOGFMT_TIME = re.compile(
    rf'(?:(?!{_TIME_KEY}|t=)[\w.-]++=(?:"[^"\\=]*+"|[^\s"]*+) ++)++'
    rf'{_TIME_KEY}"?(?P<time>(?<=")[^"]*+|\S*+)(?!.* {_TIME_KEY})'
)
# The parser tries the text formats on such a line as it is: it is no JSON, and nothing is hidden.
_PLAIN = re.compile(r"(?!\s*+\{|\ufeff)(?:[^\r\x1b#]++|#(?!033))*+\Z")
_FORMAT_PART = re.compile(rf"{TEXT_FORMAT_PART}|\{{|=", re.ASCII)
_FORMAT_START = re.compile(TEXT_FORMAT_START, re.ASCII)
_LATER_TIME_PAIR = re.compile(rf" (?:{_TIME_KEY}|t=)")


def leading_times_ms(
    texts: Sequence[str], zone: tzinfo, now_ns: int, layouts: tuple[str, ...]
) -> list[int]:
    """Return the time at the start of each line, or in a usual member of its JSON. The result is 0
    if there is no such time, and negative if ``line_time_ns`` must decide."""
    convert = partial(matched_time_ns, zone=zone, reference_ns=now_ns, layouts=layouts)
    is_object = list(map(str.startswith, texts, repeat("{")))
    if not any(is_object):
        return matched_times_ms(list(map(_leading_time().match, texts)), convert)
    members = _first_time_members(dict(compress(enumerate(texts), is_object)))
    others = dict(compress(enumerate(texts), map(not_, is_object)))
    matches = found_by(_leading_time().match, others) | found_by(TIME.fullmatch, members)
    times_ms = dict(zip(matches, matched_times_ms(list(matches.values()), convert), strict=True))
    if numbers := without(members, matches):
        times_ms |= dict.fromkeys(numbers, UNDECIDED) | _epochs_ms(numbers)
    return filled(times_ms, len(texts), 0)


def inner_times_ms(
    texts: Mapping[int, str], zone: tzinfo, now_ns: int, layouts: tuple[str, ...]
) -> tuple[dict[int, int], set[int]]:
    """Return the times of lines without a leading time, but omit the lines that surely have none.
    The result for an unusual line is negative. Also returns those unusual lines for which
    ``line_time_ns`` is surely None, so that only ``unformatted_time_ns`` must decide."""
    candidates = where(MAY_HAVE_TIME.search, texts)
    if not candidates:
        return {}, set()
    convert = partial(matched_time_ns, zone=zone, reference_ns=now_ns, layouts=layouts)
    fields, unformatted = _time_fields(where(_PLAIN.match, candidates))
    matches = found_by(TIME.fullmatch, fields)
    times_ms = dict.fromkeys(candidates, UNDECIDED)
    times_ms.update(zip(matches, matched_times_ms(list(matches.values()), convert), strict=True))
    return times_ms, unformatted.keys() - where(_LATER_TIME_PAIR.search, unformatted)


def matched_times_ms(matches: Sequence[re.Match[str] | None], convert: TimeConverter) -> list[int]:
    """Return the time of each match of ``TIME``. The result is 0 where there is no match, and
    negative for an invalid time."""
    found = list(filter(None, matches))
    if not found:
        return [0] * len(matches)
    groups = map(re.Match.groups, found, repeat(""))
    minutes, seconds, fractions, *others = zip(*groups, strict=True)
    # The digits after a colon are no decimal fraction, so each such text needs its own example.
    if ":" in "".join(fractions):
        others.append(tuple(map(mul, fractions, map(str.startswith, fractions, repeat(":")))))
    # Most sources write the same zone in all lines, and no other part.
    varying = [column for column in others if column.count(column[0]) < len(column)]
    keys = list(zip(minutes, *varying, strict=True)) if varying else minutes
    offsets_ms = _offsets_ms(seconds, map(_first_three_digits, fractions))
    times_ms = _times_by_example(found, keys, offsets_ms, convert)
    if len(found) == len(matches):
        return list(times_ms)
    return filled(dict(zip(compress(count(), matches), times_ms, strict=True)), len(matches), 0)


def field_times_ms(
    rule: ParserRule, values: Mapping[int, str], zone: tzinfo, now_ns: int, layouts: tuple[str, ...]
) -> dict[int, int]:
    """Return the time in each usual value of a rule's field ``time``. It is negative if invalid.
    ``layouts`` apply to a rule without a layout of its own."""
    if rule.time_layout:
        in_layout = _layout_times_ms(rule, values, zone, now_ns)
        longer = found_by(TIME.fullmatch, without(values, in_layout))  # See ``whole_time``.
        longer_ms = matched_times_ms(
            list(longer.values()), lambda found: rule_time_ns(rule, found.string, zone, now_ns)
        )
        return in_layout | dict(zip(longer, longer_ms, strict=True))
    convert = partial(matched_time_ns, zone=zone, reference_ns=now_ns, layouts=layouts)
    stripped = mapped(str.strip, values)
    matches = found_by(TIME.fullmatch, stripped)
    times_ms = zip(matches, matched_times_ms(list(matches.values()), convert), strict=True)
    return dict(times_ms) | _epochs_ms(without(stripped, matches))


def _layout_times_ms(
    rule: ParserRule, values: Mapping[int, str], zone: tzinfo, now_ns: int
) -> dict[int, int]:
    try:
        pattern = layout_pattern(rule.time_layout)
    except ValueError:  # The layout has a code of a later release.
        return {}
    matches = found_by(pattern.fullmatch, values)
    if not matches:
        return {}
    columns = zip(*map(re.Match.groups, matches.values()), strict=True)
    parts = dict(zip(pattern.groupindex, columns, strict=True))
    zeros = ("0",) * len(matches)
    seconds = parts.pop("second", zeros)
    fractions = parts.pop("fraction", zeros)
    if "epoch" in parts:
        numbers = map(".".join, zip(parts["epoch"], fractions, strict=True))
        return _epochs_ms(dict(zip(matches, numbers, strict=True)))
    offsets_ms = _offsets_ms(seconds, map(itemgetter(slice(3)), fractions))
    times_ms = _times_by_example(
        list(matches.values()),
        list(zip(*parts.values(), strict=True)),
        offsets_ms,
        lambda found: rule_time_ns(rule, found.string, zone, now_ns),
    )
    has_valid_second = map(lt, offsets_ms, repeat(_LEAP_MINUTE_MS))
    valid = dict(compress(zip(matches, times_ms, strict=True), has_valid_second))
    return dict.fromkeys(matches, UNDECIDED) | valid


def _offsets_ms(seconds: Iterable[str], decimals: Iterable[str]) -> list[int]:
    """Return each time within its minute, given the seconds and up to three of their decimals."""
    return list(map(int, map(add, seconds, map(str.ljust, decimals, repeat(3), repeat("0")))))


def _times_by_example(
    matches: Sequence[re.Match[str]],
    minutes: Sequence[Hashable],
    offsets_ms: Sequence[int],
    convert: TimeConverter,
) -> Iterator[int]:
    """Convert one match of each minute, and add the offsets of the others to its start."""
    starts_ms = {}
    for minute, example in dict(zip(minutes, count())).items():
        time_ns = convert(matches[example])
        if time_ns is None:
            starts_ms[minute] = _INVALID_MINUTE_MS
        else:
            starts_ms[minute] = time_ns // _NS_PER_MS - offsets_ms[example]
    return map(add, map(starts_ms.__getitem__, minutes), offsets_ms)


@cache  # Compiling on first use keeps the start of a command fast.
def _leading_time() -> re.Pattern[str]:
    """Return a pattern with the groups of ``TIME``."""
    return re.compile(rf"(?>{BEFORE_TIME.pattern})?(?a:{TIME.pattern})")


def _first_time_members(objects: Mapping[int, str]) -> dict[int, str]:
    """Return the text of the first of ``TIME_KEYS`` in each object that has one."""
    decoded = decoded_by(decode_json_times, objects)
    present = map(filter, repeat(None), map(msgspec.structs.astuple, decoded.values()))
    first_values = list(map(next, present, repeat("")))
    return decoded_by(str, dict(compress(zip(decoded, first_values, strict=True), first_values)))


def _epochs_ms(texts: Mapping[int, str]) -> dict[int, int]:
    """Return the time of each text that is a number of seconds, or of a smaller unit."""
    matches = found_by(EPOCH.fullmatch, texts)
    digits = map("".join, map(re.Match.groups, matches.values(), repeat("")))
    padded = map(str.ljust, digits, repeat(_EPOCH_MS_DIGITS), repeat("0"))
    times_ms = map(int, map(itemgetter(slice(_EPOCH_MS_DIGITS)), padded))
    return dict(zip(matches, times_ms, strict=True))


def _time_fields(texts: Mapping[int, str]) -> tuple[dict[int, str], dict[int, str]]:
    """Return the time field of each line whose outermost format has one, and the lines that have no
    format."""
    candidates = where(_FORMAT_PART.search, texts) | where(_FORMAT_START.match, texts)
    logfmt = where(WHOLE_LOGFMT.fullmatch, candidates)
    fields = found_by(itemgetter("time"), found_by(_LOGFMT_TIME.match, logfmt))
    remaining = without(candidates, logfmt)
    for compiled in compiled_formats(only_wrappers=False) if remaining else ():
        if any(map(compiled.pattern.match, remaining.values())):
            matches = found_by(compiled.pattern.match, remaining)
            remaining = without(remaining, matches)
            groups = compiled.pattern.groupindex
            # A format with JSON applies only if that is valid.
            if "time" in groups and "_json" not in groups:
                fields |= found_by(itemgetter("time"), matches)
    return fields, without(texts, candidates) | remaining
