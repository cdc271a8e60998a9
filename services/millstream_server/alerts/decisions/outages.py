"""Time in which the cluster could not receive lines counts neither as lateness nor as silence."""

from millstream_server.alerts.decisions.state import RuleState
from millstream_server.search.standing.arrivals.ranges import LATE_MS

#: A longer interruption is replayed only in part.
REPLAY_MS = 3_600_000
_OUTAGES_MAX = 32


def note_outage(state: RuleState, start_ms: int, end_ms: int) -> None:
    """Record a period in which the cluster may not have accepted lines."""
    if state.outages:
        last_start_ms, last_end_ms = state.outages[-1]
        if last_end_ms >= start_ms:
            state.outages.pop()
            start_ms = min(start_ms, last_start_ms)
    state.outages = [*state.outages, (start_ms, end_ms)][-_OUTAGES_MAX:]


def recovered_ms(state: RuleState, end_ms: int) -> int:
    """Return the end of the last outage that began before a time, or else when the rule began."""
    return max((state.floor_ms, *(end for start, end in state.outages if start < end_ms)))


def oldest_timely_ms(state: RuleState) -> int:
    """Return the oldest timestamp with which a newly arrived line still counts."""
    oldest_ms = state.evaluated_ms - LATE_MS
    for start_ms, end_ms in reversed(state.outages):
        if end_ms > oldest_ms:
            oldest_ms -= max(0, min(end_ms, state.evaluated_ms) - start_ms)
    return max(oldest_ms, max(state.skipped_ms, state.evaluated_ms - REPLAY_MS) - LATE_MS)
