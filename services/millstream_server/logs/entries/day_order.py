"""Finds out whether a source writes 1 December as 01/12 or as 12/01."""

import re
from datetime import tzinfo

from millstream_server.logs.line.formats.times import SECOND_NS, TIME
from millstream_server.logs.line.line_time import line_time_ns

# A search is fast, because this starts with a literal.
_YEAR_LAST = re.compile(r"/\d{4},? \d\d?:")
_UNAMBIGUOUS = re.compile(r"(?:(?P<day>1[3-9]|[23]\d)/\d\d?|\d\d?/(?:1[3-9]|[23]\d))/\d{4}")
_RECENT_NS = 3600 * SECOND_NS


def needs_day_order(text: str) -> bool:
    """Return True if a text has a date in the notation that both orders use."""
    return _YEAR_LAST.search(text) is not None


def is_day_first(text: str, zone: tzinfo, now_ms: int) -> bool | None:
    """Return the order that some lines show, or None. The signs are a day above 12, and else a
    last line that has the time ``now_ms`` in only one order."""
    if not needs_day_order(text):
        return None
    lines = list(filter(needs_day_order, text.split("\n")))
    now_ns = now_ms * 1_000_000
    for line in filter(_UNAMBIGUOUS.search, lines):
        time = TIME.search(line)
        date = _UNAMBIGUOUS.match(time[0]) if time else None
        if date and line_time_ns(line, zone, now_ns):
            return bool(date["day"])
    orders = [
        order
        for order in (False, True)
        if abs((line_time_ns(lines[-1], zone, now_ns, order) or 0) - now_ns) < _RECENT_NS
    ]
    return orders[0] if len(orders) == 1 else None
