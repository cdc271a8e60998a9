"""The queues whose unfinished records the *default* retention keeps.

A queue's coordinator *registers* the queue with each topic in which it has jobs or dead letters.
The registration is an internal entry of the topic's settings, so every replica knows that it has to
wait for the queue. It needs no more than a reader's permissions, and therefore yields to every
limit that an operator has chosen.

No coordinator tracks the dead letters of consumer groups. A topic that declares their sources is
protected as if by a queue that never finishes a record.
"""

import json
from collections.abc import Collection, Iterable, Mapping
from functools import lru_cache

from millstream_metadata.topics.dead_letter_sources import DEAD_LETTER_SOURCES_KEY
from millstream_metadata.topics.stored_configs import IS_RETENTION_CHOSEN, REGISTERED_QUEUES

#: The value of retention.ms that neither a topic nor the brokers have set.
DEFAULT_RETENTION_MS = 7 * 86_400_000
#: A broker whose disk is this full applies the default retention regardless of any queue.
FULL_DISK_SHARE = 0.9
#: Stands for consumer groups among the queues of a dead-letter topic. No queue has an empty id.
CONSUMER_GROUPS = ""
# The ids of a topic must fit into one entry of the metadata log.
_QUEUES_MAX = 256


def registered_queues(stored: Mapping[str, str]) -> frozenset[str]:
    """Return the queues that are registered with a topic."""
    return _parsed(stored.get(REGISTERED_QUEUES, "[]"))


@lru_cache(maxsize=1024)
def _parsed(text: str) -> frozenset[str]:
    return frozenset(json.loads(text))


def with_registrations(
    stored: Mapping[str, str], added: Iterable[str], removed: Iterable[str]
) -> dict[str, str]:
    """Return a topic's stored settings after a change of its queues. Queues beyond the limit are
    left out, and the health check treats them as unprotected."""
    kept = sorted(registered_queues(stored).difference(removed))
    group_ids = sorted([*kept, *sorted(set(added).difference(kept))][:_QUEUES_MAX])
    configs = {name: value for name, value in stored.items() if name != REGISTERED_QUEUES}
    if group_ids:
        configs[REGISTERED_QUEUES] = json.dumps(group_ids, ensure_ascii=False)
    return configs


def is_retention_chosen(stored: Mapping[str, str], defaults: Mapping[str, str]) -> bool:
    """Return True if the topic or the brokers have set the retention time."""
    return "retention.ms" in stored or IS_RETENTION_CHOSEN in defaults


def queues_before_default(stored: Mapping[str, str], defaults: Mapping[str, str]) -> frozenset[str]:
    """Return the queues that hold back the retention time, unless that was chosen."""
    if is_retention_chosen(stored, defaults):
        return frozenset()
    queues = registered_queues(stored)
    return queues | {CONSUMER_GROUPS} if stored.get(DEAD_LETTER_SOURCES_KEY.name) else queues


def chosen_defaults(applied_ms: int | None, chosen_ms: Collection[int]) -> dict[str, str]:
    """Return the entry that the defaults of topics gain if an operator has chosen their retention
    time. A chosen value that still awaits its confirmation ends no protection."""
    return {IS_RETENTION_CHOSEN: "true"} if applied_ms in chosen_ms else {}


def is_disk_full(total_bytes: int, free_bytes: int, share: float = FULL_DISK_SHARE) -> bool:
    """Return True if this share of a disk is used. ``total_bytes`` is 0 if the size is unknown."""
    return 0 < share * total_bytes <= total_bytes - free_bytes
