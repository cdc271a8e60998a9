"""A producer follows the topic's hash, unless its setting names one."""

import pytest

from millstream import ProducerConfig, UnsupportedError
from millstream._client.cluster import topic_from_proto
from millstream._producer.partitioner import partitioner_of
from millstream.record.key_hashes import consistent_random, murmur2_random
from millstream.v1 import metadata_service_pb2 as pb

DEFAULT = ProducerConfig.resolve(None).partitioner


@pytest.mark.parametrize(
    ("of_topic", "expected"),
    [
        (pb.KEY_PARTITIONER_UNSPECIFIED, consistent_random),
        (pb.KEY_PARTITIONER_CRC32, consistent_random),
        (pb.KEY_PARTITIONER_MURMUR2, murmur2_random),
    ],
)
def test_only_an_explicit_partitioner_overrides_that_of_the_topic(of_topic, expected) -> None:
    topic = topic_from_proto(pb.Topic(name="logs", key_partitioner=of_topic))
    assert partitioner_of(DEFAULT, topic) is expected
    assert partitioner_of("consistent_random", topic) is consistent_random
    assert partitioner_of("murmur2_random", topic) is murmur2_random


def test_a_topic_with_murmur2_has_a_key_where_kafka_has_it() -> None:
    topic = topic_from_proto(pb.Topic(name="logs", key_partitioner=pb.KEY_PARTITIONER_MURMUR2))
    assert partitioner_of(DEFAULT, topic)(b"kafka", 1000) == (0xD067CF64 & 0x7FFFFFFF) % 1000


def test_a_key_is_not_put_anywhere_when_the_hash_of_the_topic_is_unknown() -> None:
    newer = topic_from_proto(pb.Topic.FromString(b"\x0a\x04logs\x30\x63"))
    assert newer.key_partitioner == 99
    with pytest.raises(UnsupportedError, match=r"'logs'.*upgrade the client"):
        partitioner_of(DEFAULT, newer)
    assert partitioner_of("murmur2_random", newer) is murmur2_random
