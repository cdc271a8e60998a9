"""The condition on new dead letters. An alert lasts until none has arrived for a whole window."""

from collections.abc import Callable, Mapping, Sequence

from millstream.shared.units.formats import format_duration
from millstream.shared.wording import counted
from millstream_server.alerts.decisions.observed.consumers import ConsumerKey
from millstream_server.alerts.decisions.reading import Observation, Reading, unobserved
from millstream_server.alerts.decisions.state import RuleState
from millstream_server.search.standing.windows.model import Key


def dead_letter_reading(
    state: RuleState,
    new_counts: Mapping[ConsumerKey, Mapping[str, int]],
    may_name: Callable[[str], bool],
    problems: Sequence[str],
    now_ms: int,
) -> Reading:
    """Apply a rule to the dead letters that have arrived since the previous reading.
    ``new_counts`` has their numbers by dead-letter topic, and ``may_name`` takes such a topic."""
    alerts = state.open_alerts()
    window_ms = state.rule.window_ms
    observations: dict[Key, Observation] = {}
    for labels in {*alerts, *map(tuple, new_counts)}:
        key = ConsumerKey._make(labels)
        alert = alerts.get(labels)
        by_topic = new_counts.get(key, {})
        count = sum(by_topic.values())
        known = {*by_topic, *(alert.dead_letter_topics if alert else ())}
        topics = tuple(sorted(filter(may_name, known)))
        last_ms = now_ms if count or alert is None else alert.last_line_ms
        if now_ms - last_ms >= window_ms:
            quiet = f"no dead letter from {key.topic} for {format_duration(window_ms)}"
            message = f"The {key.subject} has had {quiet}"
            observations[labels] = Observation("absent", message, dead_letter_topics=topics)
            continue
        count += alert.count if alert else 0
        message = f"The {key.subject} has {counted(count, 'new dead letter')} from {key.topic}"
        if topics:
            message += f" in {', '.join(topics)}"
        observations[labels] = Observation(
            "holds", message, count, count, last_line_ms=last_ms, dead_letter_topics=topics
        )
    value = max((seen.value for seen in observations.values()), default=0)
    return Reading(observations, value, unobserved(problems))
