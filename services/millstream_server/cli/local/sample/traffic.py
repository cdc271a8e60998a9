"""Generates the sample logs: a day of history with one incident, and then live lines. No I/O."""

import heapq
import math
from collections.abc import Iterator
from random import Random
from typing import NamedTuple

import msgspec

from millstream_server.cli.local.sample.requests import Event, Request, deployment
from millstream_server.runtime.text.time_formats import format_timestamp

# The manual searches for this request, which fails during the incident.
EXAMPLE_REQUEST_ID = "7f3a"
_MINUTE_MS = 60_000
_DAY_MS = 24 * 60 * _MINUTE_MS
HISTORY_MS = _DAY_MS
# How long before the end of the history the incident begins and ends.
_INCIDENT_AGES_MS = (19 * _MINUTE_MS, 12 * _MINUTE_MS)
_FAILED_CHECKOUTS = 24
# The mean time between requests.
_HISTORY_GAP_MS = 15_000
_LIVE_GAP_MS = 800


class Line(NamedTuple):
    """A log line in JSON, with the time of its event."""

    timestamp_ms: int
    service: str
    value: bytes


def sample_lines(now_ms: int, chance: Random) -> Iterator[Line]:
    """Yield lines without end, sorted by time and beginning a day before ``now_ms``."""
    events = heapq.merge(_incident(now_ms, chance), _usual(now_ms, chance), key=_timestamp_ms)
    for timestamp_ms, service, fields in events:
        value = msgspec.json.encode({"time": format_timestamp(timestamp_ms), **fields})
        yield Line(timestamp_ms, service, value)


def _incident(now_ms: int, chance: Random) -> list[Event]:
    """Return the events of a faulty release, during which checkouts fail."""
    begin_ms, end_ms = (now_ms - age_ms for age_ms in _INCIDENT_AGES_MS)
    events = [*deployment(begin_ms, faulty=True), *deployment(end_ms, faulty=False)]
    for number in range(_FAILED_CHECKOUTS):
        start_ms = chance.randrange(begin_ms + 5000, end_ms - 5000)
        request = Request(chance, start_ms, "" if number else EXAMPLE_REQUEST_ID)
        request.check_out(payments_down=True)
        events += request.events
    return sorted(events, key=_timestamp_ms)


def _usual(now_ms: int, chance: Random) -> Iterator[Event]:
    """Yield the events of ordinary requests, which may overlap in time."""
    pending: list[Event] = []
    start_ms = now_ms - HISTORY_MS
    while True:
        request = Request(chance, start_ms)
        kind = chance.random()
        if kind < 0.6:
            request.browse()
        elif kind < 0.8:
            request.add_to_cart()
        else:
            request.check_out()
        pending = sorted(pending + request.events, key=_timestamp_ms)
        start_ms = _next_start_ms(start_ms, now_ms, chance)
        while pending and pending[0].timestamp_ms <= start_ms:
            yield pending.pop(0)


def _next_start_ms(start_ms: int, now_ms: int, chance: Random) -> int:
    if start_ms >= now_ms:
        return start_ms + round(chance.expovariate(1 / _LIVE_GAP_MS))
    # The shop is busiest at 15:00 UTC.
    load = 1 + 0.5 * math.cos(2 * math.pi * (start_ms / _DAY_MS - 15 / 24))
    return min(now_ms, start_ms + round(chance.expovariate(load / _HISTORY_GAP_MS)))


def _timestamp_ms(event: Event) -> int:
    return event.timestamp_ms
