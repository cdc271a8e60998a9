"""Finds the topics whose recent keys follow the hash that the topic does not have. No I/O.

A record does not say how its partition was chosen, so only keys that are not where the topic's
hash puts them count. Explicit partitions, a custom partitioner and added partitions scatter such
keys: at most half of them land where the other hash would put them. A producer with the other hash
puts all of them there, even if it writes only a small part of the topic.
"""

from collections import Counter
from collections.abc import Callable, Iterable

from millstream.record.key_hashes import consistent_random, murmur2_random
from millstream_metadata.image import Image, TopicState
from millstream_metadata.topics.key_hash import CRC32, MURMUR2, hash_of
from millstream_protocol.v1.usage_service_pb2 import MisplacedKeys
from millstream_server.broker.monitoring.queue_health import capped
from millstream_server.cluster.health_rules import Finding, FindingCode, Severity

# With two partitions, scattered keys meet both limits in about one of 100,000 samples.
_OTHER_HASH_KEYS_MIN = 20
_OTHER_HASH_KEYS_PER_SCATTERED_KEY = 20
_PARTITIONERS = {CRC32: consistent_random, MURMUR2: murmur2_random}
_OTHER_HASH = {CRC32: MURMUR2, MURMUR2: CRC32}
_PRODUCERS = {
    CRC32: "librdkafka and confluent-kafka do; give those producers partitioner=murmur2_random",
    MURMUR2: "Kafka's Java client, aiokafka and kafka-python do; give all producers the same hash",
}


def misplaced_keys(topic: TopicState, partition: int, keys: Iterable[bytes]) -> MisplacedKeys:
    """Count the distinct keys of a partition that the topic's hash puts elsewhere."""
    name, count = hash_of(topic.configs), len(topic.partitions)
    own, other = _PARTITIONERS[name], _PARTITIONERS[_OTHER_HASH[name]]
    misplaced = [key for key in set(keys) if own(key, count) not in (partition, None)]
    of_other = sum(other(key, count) == partition for key in misplaced)
    return MisplacedKeys(
        topic_id=topic.topic_id,
        key_partitioner=name,
        other_hash_count=of_other,
        scattered_count=len(misplaced) - of_other,
    )


def key_findings(
    image: Image, samples: Iterable[MisplacedKeys], may_name: Callable[[str], bool]
) -> list[Finding]:
    """Return advisory findings about the topics that the caller may describe."""
    of_other: Counter[str] = Counter()
    scattered: Counter[str] = Counter()
    hashes = {}
    for sample in samples:
        topic = image.topics.get(sample.topic_id)
        if topic is not None and hash_of(topic.configs) == sample.key_partitioner:
            hashes[topic.name] = sample.key_partitioner
            of_other[topic.name] += sample.other_hash_count
            scattered[topic.name] += sample.scattered_count
    names = sorted(
        name
        for name, count in of_other.items()
        if count >= max(_OTHER_HASH_KEYS_MIN, _OTHER_HASH_KEYS_PER_SCATTERED_KEY * scattered[name])
        and may_name(name)
    )
    texts = [_text(name, hashes[name]) for name in names]
    return capped(FindingCode.KEY_HASH_MISMATCH, Severity.WARNING, texts, names)


def _text(topic: str, own: str) -> str:
    other = _OTHER_HASH[own]
    return (
        f"topic {topic} has key.partitioner={own}, but recent keys follow {other}, so one key may "
        f"be in two partitions. Some producers use {other}, as {_PRODUCERS[other]}, or, if all of "
        f"them use {other}, run `millstream topic alter-config {topic} -s key.partitioner={other}`"
    )
