"""Generates the sample: a day of history with one incident, and then live requests. No I/O."""

import heapq
import math
from collections.abc import Iterator
from itertools import islice
from random import Random
from typing import NamedTuple

import msgspec

from millstream.shared.units.formats import format_timestamp
from millstream_server.cli.commands.nodes.local.sample.orders import Order
from millstream_server.cli.commands.nodes.local.sample.requests import (
    SampleEvent,
    SampleRequest,
    deployment,
)
from millstream_server.cli.commands.nodes.local.sample.spans import SampleSpan, lines_of_spans

# The manual searches for this request, which fails during the incident.
EXAMPLE_REQUEST_ID = "7f3a"
_MINUTE_MS = 60_000
_DAY_MS = 24 * 60 * _MINUTE_MS
HISTORY_MS = _DAY_MS
# How long before the end of the history the incident begins and ends.
_INCIDENT_AGES_MS = (19 * _MINUTE_MS, 3 * _MINUTE_MS)
# Customers try again, so the incident adds these to the usual checkouts.
_FAILED_CHECKOUTS = 24
_CHECKOUT_MS_MAX = 6000
_KINDS = ("browse", "browse", "browse", "cart", "checkout")
# The usual errors occur at least this often, so that they do not look new within an hour.
_ERROR_GAP_MS = 12 * _MINUTE_MS
# The mean time between requests. With much faster live traffic, every pattern would be rising.
_HISTORY_GAP_MS = 8000
_LIVE_GAP_MS = 3500
# The spans among this many events are converted together.
_EVENTS_PER_BATCH = 1000

_Event = SampleEvent | SampleSpan


class SampleLine(NamedTuple):
    """A log line or a span in JSON, with the time of its event."""

    timestamp_ms: int
    service: str
    value: bytes
    is_span: bool = False
    order: Order | None = None


def sample_lines(now_ms: int, chance: Random) -> Iterator[SampleLine]:
    """Yield lines without end, sorted by time and beginning a day before ``now_ms``."""
    events = heapq.merge(_incident(now_ms, chance), _usual(now_ms, chance), key=_timestamp_ms)
    while True:
        batch = list(islice(events, _EVENTS_PER_BATCH))
        span_lines = iter(lines_of_spans([event for event in batch if type(event) is SampleSpan]))
        for event in batch:
            if isinstance(event, SampleSpan):
                yield SampleLine(event.timestamp_ms, event.service, next(span_lines), is_span=True)
            else:
                fields = {"time": format_timestamp(event.timestamp_ms), **event.fields}
                value = msgspec.json.encode(fields)
                yield SampleLine(event.timestamp_ms, event.service, value, order=event.order)


def _incident(now_ms: int, chance: Random) -> list[_Event]:
    """Return the events of a faulty release, during which checkouts fail."""
    begin_ms, end_ms = (now_ms - age_ms for age_ms in _INCIDENT_AGES_MS)
    events: list[_Event] = [*deployment(begin_ms, faulty=True), *deployment(end_ms, faulty=False)]
    for number in range(_FAILED_CHECKOUTS):
        start_ms = chance.randrange(begin_ms + 5000, end_ms - _CHECKOUT_MS_MAX)
        request = SampleRequest(
            chance, start_ms, "" if number else EXAMPLE_REQUEST_ID, is_unlucky=True
        )
        request.check_out(in_incident=True)
        events += request.events
    return sorted(events, key=_timestamp_ms)


def _usual(now_ms: int, chance: Random) -> Iterator[_Event]:
    """Yield the events of ordinary requests, which may overlap in time."""
    pending: list[_Event] = []
    start_ms = now_ms - HISTORY_MS
    incident_ms = range(*(now_ms - age_ms for age_ms in _INCIDENT_AGES_MS))
    next_errors_ms = dict.fromkeys(_KINDS, start_ms)
    while True:
        kind = chance.choice(_KINDS)
        if is_unlucky := start_ms >= next_errors_ms[kind]:
            next_errors_ms[kind] = start_ms + _ERROR_GAP_MS
        request = SampleRequest(chance, start_ms, is_unlucky=is_unlucky)
        if kind == "browse":
            request.browse()
        elif kind == "cart":
            request.add_to_cart()
        else:
            request.check_out(in_incident=start_ms in incident_ms[:-_CHECKOUT_MS_MAX])
        pending = sorted(pending + request.events, key=_timestamp_ms)
        start_ms = _next_start_ms(start_ms, now_ms, chance)
        while pending and pending[0].timestamp_ms <= start_ms:
            yield pending.pop(0)


def _next_start_ms(start_ms: int, now_ms: int, chance: Random) -> int:
    if start_ms >= now_ms:
        return start_ms + round(chance.uniform(0.2, 1.8) * _LIVE_GAP_MS)
    # The shop is busiest at 15:00 UTC.
    load = 1 + 0.25 * math.cos(2 * math.pi * (start_ms / _DAY_MS - 15 / 24))
    return min(now_ms, start_ms + round(chance.expovariate(load / _HISTORY_GAP_MS)))


def _timestamp_ms(event: _Event) -> int:
    return event.timestamp_ms
