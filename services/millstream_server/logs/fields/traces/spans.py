"""Tells the spans of traces from log lines.

A span is a line with the fields ``span_kind`` and ``duration_ms``. The OTLP receiver writes them at
a fixed position, so that standing queries and the console can read the duration without parsing the
line. They treat a span in any other layout as a log line.
"""

import re

#: A query that matches failed spans and log lines. The console's build has a copy.
SPAN_FILTER = "NOT (span_kind=* duration_ms=* level<error)"
SPAN_FILTER_FIELDS = frozenset({"span_kind", "duration_ms", "level"})

_BEGINNING = re.compile(
    rb'\{"time": "[^"]{30}", "duration_ms": (\d{1,14}+)(?:\.\d++)?, "span_kind": "'
)


def may_be_span(line: bytes) -> bool:
    """False for most log lines, and never for a span in JSON."""
    return b'"span_kind"' in line


def is_received_span(line: bytes) -> bool:
    """True if a line has the layout in which the OTLP receiver writes spans."""
    return _BEGINNING.match(line) is not None


def span_duration_ms(line: bytes) -> int:
    """Return the whole milliseconds that a span has lasted, or 0 for any other line."""
    found = _BEGINNING.match(line)
    return int(found[1]) if found else 0
