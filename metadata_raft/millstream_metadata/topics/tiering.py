"""The topic settings of tiered storage (KIP-405 and KIP-950), and the rules for changing them.

A cluster without an archive accepts these settings in any combination, and they have no effect, as
in releases up to 0.3.0. In a cluster that is bound to an archive, the state machine *marks* the
stored settings of each topic that asks for tiering and can be sealed. All brokers therefore agree
on which topics are tiered, whatever their own configuration is.
"""

from collections.abc import Mapping

from millstream_metadata.topics.config_key import ConfigKey
from millstream_metadata.topics.stored_configs import TIERED
from millstream_protocol.errors import Reason, ServiceError

REMOTE_STORAGE_ENABLE = "remote.storage.enable"
COPY_DISABLE = "remote.log.copy.disable"
DELETE_ON_DISABLE = "remote.log.delete.on.disable"
LOCAL_RETENTION_BYTES = "local.retention.bytes"
LOCAL_RETENTION_MS = "local.retention.ms"

_KEYS = (
    ConfigKey(
        LOCAL_RETENTION_BYTES,
        "-2",
        "Size of a tiered partition on a broker's disk above which the broker deletes its oldest "
        "archived segments; -1 or -2: only retention.bytes applies.",
        minimum=-2,
    ),
    ConfigKey(
        LOCAL_RETENTION_MS,
        str(7 * 86_400_000),
        "How long brokers keep an archived segment on their disks after its last append; -1 or -2: "
        "only retention.ms applies.",
        minimum=-2,
    ),
    ConfigKey(
        COPY_DISABLE,
        "false",
        "Pauses uploads. Archived records stay readable, and new records stay on the brokers.",
        is_flag=True,
    ),
    ConfigKey(
        DELETE_ON_DISABLE,
        "false",
        "Allows remote.storage.enable=false for a topic with archived records. The records that "
        "are only in the archive are then deleted.",
        is_flag=True,
    ),
    ConfigKey(
        REMOTE_STORAGE_ENABLE,
        "false",
        "Whether the topic is sealed and uploaded to the archive. Without archive.url, it has no "
        "effect. With it, new log topics are created with true. Compacted topics cannot be tiered.",
        is_flag=True,
    ),
)
TIERING_KEYS: Mapping[str, ConfigKey] = {key.name: key for key in _KEYS}
#: Kafka's defaults, which describe a topic that is not tiered.
UNTIERED_DEFAULTS = {key.name: key.default for key in _KEYS} | {LOCAL_RETENTION_MS: "-2"}


def is_tiered(stored: Mapping[str, str]) -> bool:
    """Return True if a topic with these stored settings uses the archive."""
    return stored.get(TIERED) == "true"


def was_ever_tiered(stored: Mapping[str, str]) -> bool:
    """Return True if the archive may hold objects of a topic, even without a commit."""
    return TIERED in stored


def marked(stored: Mapping[str, str]) -> Mapping[str, str]:
    """Return a topic's stored settings in a cluster that is bound to an archive."""
    if _asks_for_tiering(stored):
        return {**stored, TIERED: "true"}
    return {**stored, TIERED: "false"} if was_ever_tiered(stored) else stored


def tiered_by_default(configs: Mapping[str, str]) -> Mapping[str, str]:
    """Return the validated settings of a new log topic in a cluster with an archive."""
    return configs if _obstacle(configs) else {REMOTE_STORAGE_ENABLE: "true", **configs}


def lacks_default_tiering(stored: Mapping[str, str]) -> bool:
    """Return True if a log topic would be tiered, had it been created after the archive."""
    return REMOTE_STORAGE_ENABLE not in stored and not _obstacle(stored)


def check_consistent(before: Mapping[str, str], after: Mapping[str, str]) -> None:
    """Check a topic's settings in a cluster with an archive. ``after`` includes the default
    retention. Raises ServiceError INVALID_CONFIG, but not for a contradiction that the topic
    already had."""
    if not _is_set(after, REMOTE_STORAGE_ENABLE):
        return
    had_obstacle = _is_set(before, REMOTE_STORAGE_ENABLE) and _obstacle(before)
    if (obstacle := _obstacle(after)) and not had_obstacle:
        raise ServiceError(
            Reason.INVALID_CONFIG,
            f"{REMOTE_STORAGE_ENABLE}=true conflicts with {obstacle}, because only sealed topics "
            "can use the archive: change one of the two",
        )
    for local in (LOCAL_RETENTION_BYTES, LOCAL_RETENTION_MS):
        total = local.removeprefix("local.")
        is_new = local in after and after[local] != before.get(local)
        if is_new and 0 <= int(after[total]) < int(after[local]):
            raise ServiceError(
                Reason.INVALID_CONFIG,
                f"{local}={after[local]} exceeds {total}={after[total]}, which deletes records "
                f"from both the brokers and the archive: raise {total} too",
            )


def check_keeps_archive(before: Mapping[str, str], after: Mapping[str, str]) -> None:
    """Check a change of the stored settings of a topic that has archived segments. Raises
    ServiceError INVALID_CONFIG if it would drop or strand them without the user's consent."""
    is_enabled, obstacle = _is_set(after, REMOTE_STORAGE_ENABLE), _obstacle(after)
    if not is_tiered(before):
        if is_enabled or obstacle:
            raise ServiceError(
                Reason.INVALID_CONFIG,
                "the topic's archived records are still being deleted: try again later",
            )
    elif obstacle or not (is_enabled or _is_set(after, DELETE_ON_DISABLE)):
        change = obstacle or f"switching off {REMOTE_STORAGE_ENABLE}"
        alternative = (
            "To keep them, create another topic with this setting"
            if obstacle
            else f"To keep them and pause uploads, set {COPY_DISABLE}=true instead"
        )
        raise ServiceError(
            Reason.INVALID_CONFIG,
            f"{change} would lose the topic's archived records. {alternative}. To delete them, "
            f"first set {REMOTE_STORAGE_ENABLE}=false together with {DELETE_ON_DISABLE}=true",
        )


def _asks_for_tiering(configs: Mapping[str, str]) -> bool:
    return _is_set(configs, REMOTE_STORAGE_ENABLE) and not _obstacle(configs)


def _is_set(configs: Mapping[str, str], flag: str) -> bool:
    return configs.get(flag, "").strip().lower() == "true"


def _obstacle(configs: Mapping[str, str]) -> str:
    """Return the setting that prevents sealing, or an empty string."""
    if "compact" in configs.get("cleanup.policy", "").split(","):
        return "cleanup.policy=compact"
    return "seal.enable=false" if configs.get("seal.enable") == "false" else ""
