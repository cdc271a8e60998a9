"""Notices that a rule may no longer read a topic. A pattern would silently select the others."""

from collections.abc import Container, Iterable

from millstream_server.alerts.decisions.state import RuleState
from millstream_server.search.standing.windows.model import Gap


def covered_topics(
    state: RuleState, readable: Iterable[str], existing: Container[str]
) -> tuple[dict[str, int], Gap | None]:
    """Return the new value of ``RuleState.topics``, and a gap if one of them is now forbidden.
    A deletion is deliberate, so a deleted topic is forgotten."""
    rule, topics = state.rule, dict.fromkeys(readable, 0)
    denied = sorted(name for name in state.topics.keys() - topics.keys() if name in existing)
    if not denied:
        return topics, None
    message = (
        f"{rule.owner} may no longer read the topic {denied[0]}; grant READ on it, edit the "
        f"rule, or take it over with `millstream alert adopt {rule.name}`"
    )
    return topics | dict.fromkeys(denied, 0), Gap("denied", message)
