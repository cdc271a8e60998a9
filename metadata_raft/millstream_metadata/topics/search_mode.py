"""The topic setting with which searches read plain JSON as events."""

from collections.abc import Mapping

from millstream_metadata.topics.config_key import ConfigKey

_LOGS, _EVENTS = "logs", "events"

SEARCH_MODE_KEY = ConfigKey(
    "search.mode",
    _LOGS,
    "How searches, alerts and erasures read the records without a schema. With events, a name is "
    "the JSON member of that name, as in a record with a schema: no log format, parser, alias or "
    "inferred level applies. A policy's condition tests a record both as an event and as a log "
    "line: a mask needs either match, and a drop both.",
    words=(_LOGS, _EVENTS),
)


def reads_events(configs: Mapping[str, str]) -> bool:
    """Return True if every record of a topic is an event. The values must be canonical."""
    return configs.get(SEARCH_MODE_KEY.name) == _EVENTS
