"""Give each copied topic the key.partitioner that its records follow.

Kafka does not know which hash its producers use, and MirrorMaker keeps each record's partition. So
this program reads the newest keys of the copies, and tests both hashes. It changes nothing in a
Kafka cluster, and needs the package confluent-kafka. See docs/operating/migrating.md.
"""

# ruff: noqa: T201

from collections import Counter, defaultdict
from collections.abc import Collection

from caught_up import TIMEOUT_S, Settings, end_offsets, parser_for, read, run
from confluent_kafka import consistent, murmur2
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

_SETTING = "key.partitioner"
_HASHES = {"murmur2": murmur2, "crc32": consistent}
_RECORDS_PER_PARTITION = 200
# The other keys may have explicit partitions, or be older than the newest partitions.
_SHARE_MIN = 0.9


def _followed(keys: Collection[tuple[bytes, int]], partitions: int) -> list[str]:
    """Return the hashes that explain the most keys' partitions, if they explain nearly all."""
    matches = {
        name: sum(partition_of(key, partitions) == partition for key, partition in keys)
        for name, partition_of in _HASHES.items()
    }
    least = max(*matches.values(), _SHARE_MIN * len(keys))
    return [name for name, count in matches.items() if count >= least]


def _set_hashes(target: Settings, topics: str) -> None:
    admin = AdminClient(target)
    ends = end_offsets(target, topics)
    counts = Counter(topic for topic, _ in ends)
    resources = [ConfigResource("topic", topic) for topic in counts]
    described = admin.describe_configs(resources, request_timeout=TIMEOUT_S)
    entries = {one.name: result.result().get(_SETTING) for one, result in described.items()}
    if None in entries.values():
        print(f"The target's topics have no {_SETTING}, so there is nothing to set.")
        return
    starts = {one: max(0, end - _RECORDS_PER_PARTITION) for one, end in ends.items() if end}
    keys = defaultdict(set)
    for message in read(target, starts, first_only=False):
        if not message.error() and message.key():
            keys[message.topic()].add((message.key(), message.partition()))
    for topic, count in sorted(counts.items()):
        current, followed = entries[topic].value, _followed(keys[topic], count)
        if not followed:
            print(f"{topic}: warning: its keys follow no single hash; it keeps {current}")
        elif len(followed) > 1:
            print(f"{topic}: its keys do not show a hash; it keeps {current}")
        else:
            if followed != [current]:
                _alter(admin, topic, followed[0])
            print(f"{topic}: {_SETTING}={followed[0]}")


def _alter(admin: AdminClient, topic: str, name: str) -> None:
    entry = ConfigEntry(_SETTING, name, incremental_operation=AlterConfigOpType.SET)
    resource = ConfigResource("topic", topic, incremental_configs=[entry])
    admin.incremental_alter_configs([resource], request_timeout=TIMEOUT_S)[resource].result()


if __name__ == "__main__":
    run(parser_for(__doc__, "target"), _set_hashes)
