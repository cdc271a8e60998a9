"""The topic setting through which erasures and retention know the dead letters of groups."""

from millstream_metadata.topics.config_key import ConfigKey

DEAD_LETTER_SOURCES_KEY = ConfigKey(
    "dead.letter.sources",
    "",
    "The topics whose dead letters consumer groups write to this topic. An erasure then finds the "
    "copies, and the default retention keeps them until a disk is 90% full. The Python SDK's "
    "`process` and `millstream group skip` set it.",
    several=True,
)
