"""Notices that a rule has lost one of its topics. A pattern would silently select the others."""

from collections.abc import Container, Iterable

from millstream_server.alerts.decisions.rule import LATE_MS
from millstream_server.alerts.decisions.state import RuleState
from millstream_server.logs.queries.standing.windows.model import Gap


def covered_topics(
    state: RuleState, readable: Iterable[str], existing: Container[str], now_ms: int
) -> tuple[dict[str, int], Gap | None]:
    """Return the new value of ``RuleState.topics``, and the loss if there is one. A deleted topic
    is a loss for as long as the window could hold its lines, and for at least a minute."""
    rule, topics = state.rule, dict.fromkeys(readable, 0)
    denial = deletion = None
    for name in sorted(state.topics.keys() - topics.keys()):
        deleted_ms = state.topics[name] or now_ms
        if name in existing:
            topics[name] = 0
            denial = denial or Gap(
                "denied",
                f"{rule.owner} may no longer read the topic {name}; grant READ on it, edit the "
                f"rule, or take it over with `millstream alert adopt {rule.name}`",
            )
        elif now_ms - deleted_ms < max(rule.window_ms, LATE_MS):
            topics[name] = deleted_ms
            deletion = deletion or Gap("lost", f"the topic {name} was deleted")
    return topics, denial or deletion
