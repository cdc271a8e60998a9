"""Converts a syslog message to a record. This module does no I/O.

A wrong timestamp hides a line from a search of the last hour, and retention may delete it at once.
Devices often have a wrong clock or an unknown zone, and most messages arrive immediately, so the
time of arrival replaces every doubtful time. The stored text keeps the original.
"""

import re
from collections.abc import Iterable, Sequence
from datetime import tzinfo
from itertools import compress, count, repeat
from operator import and_, contains, gt, itemgetter, mul, not_, or_, sub
from typing import NamedTuple

from millstream_server.logs.entries.encodings import UTF_8, decode
from millstream_server.logs.entries.time_columns import matched_times_ms
from millstream_server.logs.entries.time_conventions import (
    ZONE_NAMES,
    TimeConventions,
    has_ambiguous_zone,
)
from millstream_server.logs.fields.extraction.members import Fields
from millstream_server.logs.fields.parsing.layers import (
    ABSENT_VALUES,
    CompiledFormat,
    compiled_formats,
    unwrap,
)
from millstream_server.logs.formats.times import TIME, parse_time_ns, zoned_time_ns

#: A relay may deliver its queue after an outage of a weekend.
BEHIND_MS_MAX = 3 * 24 * 3_600_000
AHEAD_MS_MAX = 60_000
_PLAUSIBLE_AGES_MS = range(-AHEAD_MS_MAX, BEHIND_MS_MAX + 1)
_NS_PER_MS = 1_000_000
_DAY_MS = 86_400_000
# For fewer messages, setting up columns costs more than it saves.
_BULK_MESSAGES_MIN = 8
_JSON_START = re.compile(r"\s*+\{")


class SyslogRecord(NamedTuple):
    """The parts of a record that depend on the message."""

    value: bytes
    timestamp_ms: int
    names_host: bool


class _HeaderColumns(NamedTuple):
    """The fields in the headers of many messages."""

    #: Empty for a message without a time.
    times: list[str]
    names_host: list[bool]
    #: False for a message whose other parts may have these fields.
    is_complete: Iterable[bool]


def convert(message: bytes, arrival_ms: int, zone: tzinfo | None) -> SyslogRecord:
    """Convert a message. ``zone`` is that of times without one, or None if it is not known."""
    text = decode(message, UTF_8)
    layer = unwrap(text)
    fields = layer.fields if layer else {}
    timestamp_ms = _timestamp_ms(fields, arrival_ms, zone)
    return SyslogRecord(text.encode(), timestamp_ms, bool(fields.get("host")))


def convert_all(
    messages: Sequence[bytes], arrivals_ms: Sequence[int], zone: tzinfo | None
) -> list[SyslogRecord]:
    """Like ``convert`` for each message. Those with a usual header are converted together, with
    loops that run in C."""
    records: dict[int, SyslogRecord] = {}
    # The day of arrival decides the year of a time that has none.
    if len(messages) >= _BULK_MESSAGES_MIN and _are_on_one_day(arrivals_ms):
        texts = list(map(bytes.decode, messages, repeat(UTF_8), repeat("replace")))
        is_invalid = map(contains, texts, repeat("\ufffd"))
        is_unusual = map(or_, is_invalid, map(bool, map(_JSON_START.match, texts)))
        indexes = list(compress(count(), map(not_, is_unusual)))
        for wrapper in compiled_formats(only_wrappers=True):
            matches = list(map(wrapper.pattern.match, map(texts.__getitem__, indexes)))
            if any(matches):
                matched = list(compress(indexes, matches))
                headers = _headers_of(wrapper, list(filter(None, matches)))
                records.update(_usual_records(matched, headers, messages, arrivals_ms, zone))
                indexes = list(compress(indexes, map(not_, matches)))
        no_headers = _HeaderColumns([""] * len(indexes), [False] * len(indexes), repeat(True))
        records.update(_usual_records(indexes, no_headers, messages, arrivals_ms, zone))
    for index in set(range(len(messages))).difference(records):
        records[index] = convert(messages[index], arrivals_ms[index], zone)
    return list(map(records.__getitem__, range(len(messages))))


def _are_on_one_day(times_ms: Sequence[int]) -> bool:
    return min(times_ms) // _DAY_MS == max(times_ms) // _DAY_MS


def _headers_of(wrapper: CompiledFormat, matches: list[re.Match[str]]) -> _HeaderColumns:
    """Read the fields of messages that have the same wrapper."""
    times = _field(wrapper, "time", matches)
    hosts = _field(wrapper, "host", matches)
    names_host = list(map(bool, hosts))
    is_complete: Iterable[bool] = repeat(True)
    if "_json" in wrapper.pattern.groupindex:
        is_complete = repeat(False)
    elif "_pairs" in wrapper.pattern.groupindex:  # Pairs may supply a field that the header lacks.
        has_both = map(and_, map(bool, times), names_host)
        is_complete = map(or_, has_both, map(not_, map(itemgetter("_pairs"), matches)))
    if not ZONE_NAMES.isdisjoint(hosts):
        is_complete = map(and_, is_complete, map(not_, map(ZONE_NAMES.__contains__, hosts)))
    return _HeaderColumns(times, names_host, is_complete)


def _field(wrapper: CompiledFormat, name: str, matches: list[re.Match[str]]) -> list[str]:
    """Return a field's text in each match, or nothing. The last group with a value applies."""
    texts = dict.fromkeys(range(len(matches)), "")
    for group, field in wrapper.groups:
        if field == name:
            values = list(map(itemgetter(group), matches))
            is_present = map(not_, map(ABSENT_VALUES.__contains__, values))
            texts.update(compress(enumerate(values), is_present))
    return list(texts.values())


def _usual_records(
    indexes: list[int],
    headers: _HeaderColumns,
    messages: Sequence[bytes],
    arrivals_ms: Sequence[int],
    zone: tzinfo | None,
) -> Iterable[tuple[int, SyslogRecord]]:
    """Return the index and the record of those messages whose header decides about both fields."""
    matches = list(map(TIME.fullmatch, headers.times))
    if zone is not None and has_ambiguous_zone("\n".join(headers.times)):
        matches = [None if each and has_ambiguous_zone(each[0]) else each for each in matches]
    stated_ms = matched_times_ms(matches, lambda time: _time_ns(time[0], arrivals_ms[0], zone))
    own_arrivals_ms = list(map(arrivals_ms.__getitem__, indexes))
    ages_ms = list(map(sub, own_arrivals_ms, stated_ms))
    # Multiplying a doubtful age by False leaves the time of arrival.
    is_plausible = map(
        and_, map(_PLAUSIBLE_AGES_MS.__contains__, ages_ms), map(gt, stated_ms, repeat(0))
    )
    timestamps_ms = map(sub, own_arrivals_ms, map(mul, ages_ms, is_plausible))
    columns = zip(
        map(messages.__getitem__, indexes), timestamps_ms, headers.names_host, strict=True
    )
    # The constructor of a named tuple is written in Python.
    records = map(tuple.__new__, repeat(SyslogRecord), columns)
    has_usual_time = map(or_, map(bool, matches), map(not_, headers.times))
    is_decided = map(and_, has_usual_time, headers.is_complete)
    return compress(zip(indexes, records, strict=True), is_decided)


def _timestamp_ms(fields: Fields, arrival_ms: int, zone: tzinfo | None) -> int:
    stated, host = fields.get("time"), fields.get("host")
    if not isinstance(stated, str):
        return arrival_ms
    time_ns = None
    # In "06:00:00 CST web app:", the zone has the place of the host, and no program follows it.
    if isinstance(host, str) and host in ZONE_NAMES and not fields.get("service"):
        time_ns = _time_ns(f"{stated} {host}", arrival_ms, zone)
    time_ns = time_ns or _time_ns(stated, arrival_ms, zone)
    if time_ns is None:
        return arrival_ms
    time_ms = time_ns // _NS_PER_MS
    return time_ms if arrival_ms - time_ms in _PLAUSIBLE_AGES_MS else arrival_ms


def _time_ns(stated: str, arrival_ms: int, zone: tzinfo | None) -> int | None:
    if zone is None:
        return zoned_time_ns(stated)
    if has_ambiguous_zone(stated):  # Each message may come from another sender.
        conventions = TimeConventions(zone)
        conventions.learn(stated, arrival_ms)
        [stated] = conventions.with_offsets([stated])
    return parse_time_ns(stated, zone, arrival_ms * _NS_PER_MS)
