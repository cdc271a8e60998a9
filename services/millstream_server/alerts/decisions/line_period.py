"""The period in which a search finds the lines of an alert. Every link to lines uses it."""

from typing import NamedTuple

from millstream_server.alerts.decisions.rule import EvaluatedRule
from millstream_server.alerts.decisions.state import Alert

#: The window of a silence is empty, and its last line may be unknown.
BEFORE_SILENCE_MS = 3_600_000
# The end of the year 9999, which is the latest time that a link can state.
_LATEST_MS = 253_402_300_799_999


class LinePeriod(NamedTuple):
    """Bounds on the timestamps of lines."""

    since_ms: int
    #: Zero: the period has no end.
    until_ms: int


def line_period(rule: EvaluatedRule, alert: Alert, now_ms: int, *, is_open: bool) -> LinePeriod:
    """Return the period for the lines that an alert has counted until now. With ``is_open``, it
    also has the lines that follow. For a silence, it has the last lines before the alert."""
    if not rule.reads_lines:
        return LinePeriod(0, 0)
    shifts = alert.shifts
    first_end_ms = alert.last_line_ms or (alert.past_ms or alert.since_ms) - rule.for_ms
    since_ms = first_end_ms - rule.wait_ms - rule.window_ms - shifts.later_ms
    if rule.fires_on_absence and not alert.samples:
        since_ms -= BEFORE_SILENCE_MS
    until_ms = now_ms + shifts.earlier_ms + (rule.window_ms if is_open else 0)
    # The console ends a period without an end at the present, which a fast clock is ahead of.
    has_end = not is_open or shifts.earlier_ms
    return LinePeriod(max(0, since_ms), min(until_ms, _LATEST_MS) if has_end else 0)
