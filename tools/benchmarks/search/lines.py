"""Generates any amount of JSON log lines quickly, by repeating a day of the sample logs."""

import json
from collections.abc import Iterator
from itertools import takewhile
from random import Random

from millstream_server.cli.local.sample.traffic import sample_lines
from millstream_server.runtime.text.time_formats import format_timestamp

# Only one line of a log contains this ID.
RARE_LITERAL = "5be07c41d9a3f268"
FIELD_QUERY = "service=shop level=error"
FIELD_FILTER = 'select(.service == "shop" and .level == "ERROR")'
_SAMPLE_END_MS = 1_800_000_000_000
_START = b'{"time":"'
_TIME_END = len(_START) + len(format_timestamp(_SAMPLE_END_MS))


class Lines:
    """Logs that all end with the same lines at ``end_ms``, whatever their size."""

    def __init__(self, end_ms: int) -> None:
        self.end_ms = end_ms
        endless = sample_lines(_SAMPLE_END_MS, Random(1))
        day = [
            one.value for one in takewhile(lambda one: one.timestamp_ms < _SAMPLE_END_MS, endless)
        ]
        self._rests = [value[_TIME_END:] for value in day]
        parsed = [json.loads(value) for value in day]
        self._matches = [(one["service"], one["level"]) == ("shop", "ERROR") for one in parsed]
        self._mean_bytes = sum(map(len, day)) / len(day) + 1

    def count_in(self, megabytes: float) -> int:
        """Return the number of lines that have about this size."""
        return round(megabytes * 1e6 / self._mean_bytes)

    def field_hits(self, count: int) -> int:
        """Return how many of the last ``count`` lines match the field query."""
        days, rest = divmod(count, len(self._rests))
        return days * sum(self._matches) + sum(self._matches[::-1][:rest])

    def generate(self, count: int, gap_ms: int) -> Iterator[tuple[int, bytes]]:
        """Yield the timestamp and value of each line, oldest first. The middle line is the rare
        one."""
        rests, second, start = self._rests, None, b""
        endings = [b"%03dZ" % milliseconds for milliseconds in range(1000)]
        rare_age = count // 2
        for age in reversed(range(count)):
            timestamp_ms = self.end_ms - age * gap_ms
            if timestamp_ms // 1000 != second:
                second = timestamp_ms // 1000
                start = _START + format_timestamp(timestamp_ms)[:-4].encode()
            rest = rests[-1 - age % len(rests)]
            if age == rare_age:
                rest = b'%s,"job_id":"%s"}' % (rest[:-1], RARE_LITERAL.encode())
            yield timestamp_ms, start + endings[timestamp_ms % 1000] + rest
