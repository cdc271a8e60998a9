"""Recognizes the time that a request, or a step of it, has taken.

The fields ``latency=0.25s``, ``elapsedMillis=250`` and nginx's ``request_time=0.250`` all give 250
milliseconds. So does the message ``GET /cart took 250 ms``. ``duration=250`` gives nothing, because
programs disagree about its unit, unless the line is from a known server.
"""

import re
from collections.abc import Iterable
from decimal import Decimal

# This field precedes the others.
_USUAL_NAME = "duration_ms"
# The word must not be a URL with a parameter such as `?timeout=5ms`.
_BEFORE_NUMBER = r"(?:^| )(?:[^ ?]*[(=])?"
#: RE2 expressions for a request without such a field. A group has its unit, or is named after it.
IN_TEXT = {
    # nginx's $request_time, after the fields of its default format
    "seconds": (
        r'" \d{3} \d+ (?:"[^"]*" |[^" ]+ )*?(?:rt=|request_time=)?(?P<seconds>\d+\.\d{3})(?: |$)'
    ),
    "ms": rf"{_BEFORE_NUMBER}(?P<ms>\d+(?:\.\d+)?) ?ms\b",
    # Go chooses the unit by the size. Whole seconds, as in "retrying in 5s", are rarely measured.
    "quantity": (
        rf"{_BEFORE_NUMBER}(?P<quantity>\d+(?:\.\d+)?(?: ?(?:µ|μ)|u|n)s|(?:\d+[hm])*\d+\.\d+s)\b"
    ),
}
#: The durations of servers that write no unit. Each key ends in the unit. Its value has the name of
#: the duration, and then the fields by which the server's lines are recognized.
OF_SERVERS = {
    "caddy_s": ("duration", "resp_headers", "request.uri"),
    "envoy_ms": ("duration", "response_code", "response_flags"),
    "envoy_without_flags_ms": ("duration", "response_code", "upstream_host"),
    "traefik_ns": ("Duration", "DownstreamStatus"),
}

_NAME = re.compile(
    r"(?i)duration|latency|elapsed|(?:^|[._])took|(?:request|response|process)[._-]?time|^rt$"
)
_WORD_BOUNDARY = re.compile(r"[._-]|(?<=[a-z])(?=[A-Z])")
_QUANTITY = re.compile(r"([0-9]{1,20}(?:\.[0-9]+)?(?:[eE][-+]?[0-9]{1,2})?) ?([a-zµμ]*)")
# Most durations are already written as their result is.
_PLAIN = r"((?:0|[1-9][0-9]{0,11})(?:\.[0-9]{0,11}[1-9])?)"
_PLAIN_WITH_MS = re.compile(f"{_PLAIN} ?ms")
_PLAIN_WITH_OPTIONAL_MS = re.compile(f"{_PLAIN}(?: ?ms)?")
# Go writes a minute or more as 1m30.5s.
_GO_DURATION = re.compile(r"(?:([0-9]{1,9})h)?([0-9]{1,2})m([0-9]{1,2}(?:\.[0-9]{1,9})?)s")
# The power of ten that converts each unit to milliseconds.
_EXPONENTS = {
    **dict.fromkeys(("ns", "nanos", "nanoseconds"), -6),
    **dict.fromkeys(("us", "µs", "μs", "micros", "microseconds"), -3),
    **dict.fromkeys(("ms", "msec", "msecs", "millis", "milliseconds"), 0),
    **dict.fromkeys(("s", "sec", "secs", "seconds"), 3),
}
# The units of nginx's, pino's and OpenTelemetry's fields, whose names have none.
_IMPLIED_UNITS = {
    "request_time": "s",
    "rt": "s",
    "responseTime": "ms",
    "http.server.request.duration": "s",
    "http.server.duration": "ms",
}


def duration_names(names: Iterable[str]) -> list[str]:
    """Return the names that may hold a duration, in the order in which they are tried. A longer
    name, such as ``db_latency_ms``, tends to measure only a part of the work."""
    found = {name for name in names if _NAME.search(name) and "upstream" not in name.lower()}
    return sorted(found, key=lambda name: (name != _USUAL_NAME, len(name), name))


def durations_in(name: str, texts: Iterable[str]) -> list[str | None]:
    """Return the milliseconds in each value of a field."""
    unit = _IMPLIED_UNITS.get(name) or _WORD_BOUNDARY.split(name)[-1].lower()
    match = (_PLAIN_WITH_OPTIONAL_MS if _EXPONENTS.get(unit) == 0 else _PLAIN_WITH_MS).fullmatch
    return [found[1] if (found := match(text)) else _milliseconds(text, unit) for text in texts]


def _milliseconds(text: str, default_unit: str) -> str | None:
    if parts := _GO_DURATION.fullmatch(text):
        hours, minutes, seconds = map(Decimal, parts.groups("0"))
        text = f"{(hours * 60 + minutes) * 60 + seconds}s"
    found = _QUANTITY.fullmatch(text)
    if found is None:
        return None
    amount, unit = found.groups()
    exponent = _EXPONENTS.get(unit or default_unit)
    return None if exponent is None else format(Decimal(amount).scaleb(exponent).normalize(), "f")
