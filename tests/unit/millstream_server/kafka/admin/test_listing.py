"""Kafka addresses in the image, and nodes that have none."""

from kio.schema.errors import ErrorCode

from millstream_metadata.image import PartitionState, TopicState
from millstream_metadata.image_codec import decode_image, encode_image
from millstream_server.kafka.admin.listing import listed_nodes, listed_topic
from tests.fakes.cluster import FakeMetadata


def two_brokers():
    """Only the second one has a Kafka listener."""
    metadata = FakeMetadata()
    metadata.register(1, 9092)
    metadata.register(2, 9094)
    metadata.change_node(2, kafka_host="two", kafka_port=9095)
    return metadata


def test_a_snapshot_keeps_the_addresses():
    (node,) = listed_nodes(decode_image(encode_image(two_brokers().image)), "")
    assert (node.node_id, node.kafka_host, node.kafka_port) == (2, "two", 9095)


def test_a_leader_without_a_listener_is_an_error_that_the_version_knows():
    topic = TopicState("logs", bytes(16), False, {}, (PartitionState(0, 1, 0, 0, (1, 2), (1, 2)),))
    old, new = (listed_topic(topic, {2}, {2}, version).partitions[0] for version in (5, 6))
    assert (old.leader_id, old.error_code) == (-1, ErrorCode.leader_not_available)
    assert (new.leader_id, new.error_code) == (-1, ErrorCode.listener_not_found)
