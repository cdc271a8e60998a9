"""The topic settings under which retention keeps the records that a queue has not finished.

A topic with either setting is *protected*. The settings name the queues, because the topic's first
job may arrive long before any worker has created its queue.
"""

from collections.abc import Mapping

from millstream_metadata.topics.config_key import ConfigKey
from millstream_protocol.errors import Reason, ServiceError

QUEUES = "retention.queues"
DEAD_LETTER_QUEUES = "retention.dead.letter.queues"
# Each name creates a queue, so one topic must not use up the queues of a shard.
_QUEUES_MAX = 16

QUEUE_RETENTION_KEYS = (
    ConfigKey(
        DEAD_LETTER_QUEUES,
        "",
        "The queues whose dead letters in this topic are kept until they are retried or discarded, "
        "despite an explicit retention or a full disk. A queue that reads this topic must also "
        f"have finished them. A new dead-letter topic has it if its source has {QUEUES}.",
        several=True,
    ),
    ConfigKey(
        QUEUES,
        "",
        "The queues whose unfinished jobs are kept despite an explicit retention or a full disk. "
        "Age and size then delete only the segments below the oldest such job, and the disk limit "
        "deletes none. The queues are created and monitored without a worker, also again after "
        "their deletion.",
        several=True,
    ),
)


def group_ids(configs: Mapping[str, str], setting: str) -> list[str]:
    """Return the queues that one of the two settings names."""
    names = (name.strip() for name in configs.get(setting, "").split(","))
    return list(dict.fromkeys(filter(None, names)))


def protecting_queues(configs: Mapping[str, str]) -> frozenset[str]:
    """Return the queues that must have finished a record before retention may delete it."""
    return frozenset(group_ids(configs, QUEUES) + group_ids(configs, DEAD_LETTER_QUEUES))


def check_settings(configs: Mapping[str, str]) -> None:
    """Raise ServiceError INVALID_CONFIG for too many queues."""
    if len(group_ids(configs, QUEUES)) > _QUEUES_MAX:
        raise ServiceError(Reason.INVALID_CONFIG, f"{QUEUES} names more than {_QUEUES_MAX} queues")
