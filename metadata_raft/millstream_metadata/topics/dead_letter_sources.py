"""The topic setting through which an erasure finds the dead letters of consumer groups."""

from millstream_metadata.topics.config_key import ConfigKey

DEAD_LETTER_SOURCES_KEY = ConfigKey(
    "dead.letter.sources",
    "",
    "The topics whose dead letters consumer groups write to this topic, so that an erasure finds "
    "the copies. The Python SDK's `process` sets it. TOPIC.failed and the dead-letter topics of "
    "queues are found without it.",
    several=True,
)
