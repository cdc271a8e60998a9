"""Reads the parameters of a request, with Loki's defaults. This module does no I/O."""

import re
from datetime import datetime
from urllib.parse import parse_qs

from millstream_server.search.logql.errors import LogQLError
from millstream_server.search.logql.syntax.parser import parse, parse_log_query
from millstream_server.search.logql.syntax.tree import LogQuery, Query
from millstream_server.search.logql.units import SECOND_NS, parse_duration_ns

HOUR_NS = 3600 * SECOND_NS
BYTES_MAX = 64 * 1024
_COUNT_MAX = 100
_STEPS_MAX = 11_000
_DEFAULT_STEPS = 250
_DEFAULT_LIMIT = 100
LIMIT_MAX = 50_000
_STEP_NS_MIN = 10**6
_SECONDS = re.compile(r"([0-9]{1,10})(?:\.([0-9]*))?")
_INTEGER = re.compile(r"[0-9]{1,19}")
# The unit in which a number with this many digits is a time from 2001 to 2286.
_MISTAKEN_UNITS = {13: "milliseconds", 16: "microseconds"}
_RFC_3339 = re.compile(r"([0-9-]{10}T[0-9:]{8})(?:\.([0-9]+))?(Z|[ +-][0-9:]{5})")


class Parameters:
    """The parameters of one request. An empty value counts as missing. Raises LogQLError."""

    def __init__(self, encoded: bytes, now_ns: int, *, categorized: bool = False) -> None:
        if len(encoded) > BYTES_MAX or encoded.count(b"&") > _COUNT_MAX:
            raise LogQLError(
                f"a request can have at most {_COUNT_MAX} parameters and {BYTES_MAX} bytes"
            )
        try:
            self._values = parse_qs(encoded.decode(), errors="strict")
        except UnicodeDecodeError:
            raise LogQLError("the parameters must be encoded in UTF-8") from None
        self.now_ns = now_ns
        #: True if the client has asked for ``categorize-labels``.
        self.categorized = categorized

    def text(self, name: str) -> str:
        """Return the first value of a parameter, or the empty string."""
        return self._values.get(name, [""])[0]

    def query(self) -> Query:
        """Return the required log or metric query."""
        return parse(self._query_text())

    def log_query(self) -> LogQuery:
        """Return the required log query."""
        return parse_log_query(self._query_text())

    def bare_selector(self) -> LogQuery:
        """Return the required selector, for a route that takes no pipeline."""
        selector = parse_log_query(self._query_text(), may_match_all=True)
        if selector.stages:
            raise LogQLError("query: this route takes only a stream selector; remove the pipeline")
        return selector

    def _query_text(self) -> str:
        text = self.text("query")
        if not text:
            raise LogQLError('query: the parameter is missing; an example is {topic="logs"}')
        return text

    def selectors(self, *names: str) -> list[LogQuery]:
        """Return the selectors in these parameters, or else one that selects every line."""
        texts = [text for name in names for text in self._values.get(name, ())]
        return [parse_log_query(text, may_match_all=True) for text in texts or ["{}"]]

    def limit(self, name: str = "limit", default: int = _DEFAULT_LIMIT) -> int:
        """Return the largest number of lines or other items."""
        text = self.text(name)
        if not text:
            return default
        if not (_INTEGER.fullmatch(text) and 0 < int(text) <= LIMIT_MAX):
            raise self._invalid(name, f"an integer from 1 to {LIMIT_MAX:,}")
        return int(text)

    def names(self, name: str) -> tuple[str, ...]:
        """Return the distinct items of a comma-separated list, sorted."""
        return tuple(sorted({item.strip() for item in self.text(name).split(",")} - {""}))

    def choice(self, name: str, default: str, other: str) -> str:
        """Return one of two words, which the client may spell in any case."""
        word = self.text(name).lower() or default
        if word not in (default, other):
            raise self._invalid(name, f"{default} or {other}")
        return word

    def is_backward(self) -> bool:
        """Return True if the newest lines come first."""
        return self.choice("direction", "backward", "forward") == "backward"

    def time_ns(self, name: str, default: int) -> int:
        """Return a Unix time. A number with up to ten digits is in seconds."""
        text = self.text(name)
        if not text:
            return default
        time_ns = _parse_time_ns(text)
        if time_ns is None or not 0 <= time_ns < 2**63:
            raise self._invalid(
                name, "a time from 1970 to 2262, in Unix nanoseconds, Unix seconds or RFC 3339"
            )
        # A start that is too early hides no lines.
        if name != "start" and text.isdigit() and (unit := _MISTAKEN_UNITS.get(len(text))):
            raise LogQLError(
                f"{name}: {text} seems to be in {unit}, but would be read as nanoseconds, which is "
                "a time in 1970; use Unix nanoseconds, Unix seconds or RFC 3339"
            )
        return time_ns

    def duration_ns(self, name: str, default: int) -> int:
        """Return a duration. A number without a unit is in seconds."""
        text = self.text(name)
        if not text:
            return default
        duration_ns = parse_duration_ns(f"{text}s" if _SECONDS.fullmatch(text) else text)
        if duration_ns is None or duration_ns < 0:
            raise self._invalid(name, "a duration such as 30s or 1h")
        return duration_ns

    def times_ns(self, default_length_ns: int = HOUR_NS) -> range:
        """Return the times from ``start`` to ``end``. ``since`` replaces a missing start."""
        end_ns = self.time_ns("end", self.now_ns)
        length_ns = self.duration_ns("since", default_length_ns)
        start_ns = self.time_ns("start", max(0, min(end_ns, self.now_ns) - length_ns))
        if end_ns < start_ns:
            raise LogQLError("end: it must not be before start")
        return range(start_ns, end_ns)

    def steps_ns(self) -> range:
        """Return the times at which a metric query is evaluated. The range is widened to multiples
        of ``step``, so that a histogram includes the lines at both of its ends."""
        times = self.times_ns()
        length_ns = times.stop - times.start
        default_s = max(1, length_ns // SECOND_NS // _DEFAULT_STEPS)
        step_ns = self.duration_ns("step", default_s * SECOND_NS)
        if step_ns < _STEP_NS_MIN:
            raise self._invalid("step", "a duration of at least 1ms")
        if length_ns // step_ns > _STEPS_MAX:
            raise LogQLError(
                f"step: a series can have at most {_STEPS_MAX:,} points; increase the step"
            )
        return range(times.start - times.start % step_ns, times.stop + step_ns, step_ns)

    def _invalid(self, name: str, expected: str) -> LogQLError:
        return LogQLError(f"{name}: {self.text(name)[:60]!r} is not {expected}")


def _parse_time_ns(text: str) -> int | None:
    found = _SECONDS.fullmatch(text)
    if found:
        seconds = int(found[1])
    elif found := _RFC_3339.fullmatch(text.upper()):
        # A plus sign that the client did not escape arrives as a space.
        try:
            seconds = int(datetime.fromisoformat(found[1] + found[3].replace(" ", "+")).timestamp())
        except ValueError:
            return None
    else:
        return int(text) if _INTEGER.fullmatch(text) else None
    return seconds * SECOND_NS + int((found[2] or "")[:9].ljust(9, "0"))
