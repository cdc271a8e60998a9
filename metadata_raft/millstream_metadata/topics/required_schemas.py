"""The topic settings with which each record must name a registered schema."""

from collections.abc import Mapping

from millstream_metadata.topics.config_key import ConfigKey

KEY, VALUE = "key", "value"


def setting_of(part: str) -> str:
    """Return the name of the setting for the records' keys or values."""
    return f"{part}.schema.required"


REQUIRED_SCHEMA_KEYS = tuple(
    ConfigKey(
        setting_of(part),
        "false",
        f"Whether a record is rejected unless its {part} names a schema of one of the topic's "
        f"subjects, such as TOPIC-{part}. Deleted versions do not count, and the payload is not "
        f"validated. {exempt} and dead letters are always accepted.",
        is_flag=True,
    )
    for part, exempt in ((KEY, "Null keys, tombstones"), (VALUE, "Tombstones"))
)


def required_parts(configs: Mapping[str, str]) -> tuple[str, ...]:
    """Return the parts of a record that must name a schema. The values must be canonical."""
    return tuple(part for part in (KEY, VALUE) if configs.get(setting_of(part)) == "true")
