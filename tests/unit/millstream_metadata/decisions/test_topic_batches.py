"""Writes about several topics that share one entry."""

import pytest

from millstream.v1 import metadata_service_pb2 as public
from millstream_metadata.commands.apply import encode_entry
from millstream_metadata.decisions.decide import decide
from millstream_metadata.decisions.decision import ClusterDefaults
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_raft.consensus import ENTRY_BYTES_MAX
from tests.fakes import metadata_images as images
from tests.fakes.metadata_requests import execute


@pytest.fixture
def image():
    """Four brokers, and a topic with the id 1 and two partitions."""
    image = images.image_with(1, 2, 3, 4)
    return images.after(image, images.raise_version(image), images.add_topic(1, (1, 2), (1, 3)))


def create(name, count=1, **fields):
    request = public.CreateTopicRequest(name=name, partition_count=count, **fields)
    return pb.ExecuteRequest(create_topic=request)


def grow(count):
    request = public.CreatePartitionsRequest(topic_id=images.topic_id(1), partition_count=count)
    return pb.ExecuteRequest(create_partitions=request)


DELETE = pb.ExecuteRequest(delete_topic=public.DeleteTopicRequest(topic_id=images.topic_id(1)))


def batch(*writes, **fields):
    return pb.ExecuteRequest(topic_batch=pb.TopicBatch(writes=writes, **fields))


def reasons(response):
    return [result.reason for result in response.topic_batch.results]


def placement(image):
    return {
        topic.name: [(one.replicas, one.isr) for one in topic.partitions]
        for topic in image.topics.values()
    }


@pytest.mark.parametrize("first", [grow(5), DELETE])
@pytest.mark.parametrize("has_fenced_broker", [False, True])
def test_a_batch_has_the_effect_of_its_writes_one_by_one(image, first, has_fenced_broker):
    if has_fenced_broker:
        image = images.after(image, images.fence(image, 4))
    defaults = ClusterDefaults(partition_count_max=30)
    writes = [first, create("a b"), create("wide", replication_factor=5), create("wide")]
    writes += [create(f"new{n}", 1 + n % 3, replication_factor=1 + n % 4) for n in range(20)]
    together, response = execute(image, batch(*writes), defaults=defaults)
    expected = []
    for number, write in enumerate(writes):
        try:
            image, _ = execute(image, write, defaults=defaults, topic_id=bytes([number + 1]) * 16)
            expected.append("")
        except ServiceError as error:
            expected.append(error.reason)
    assert "INVALID_PARTITION_COUNT" in expected
    assert reasons(response) == expected
    assert placement(together) == placement(image)


@pytest.mark.parametrize(
    "writes", [(create("a"), create("a")), (DELETE, DELETE), (DELETE, grow(3)), (grow(3), grow(4))]
)
def test_a_batch_ends_before_a_second_write_about_a_topic(image, writes):
    assert reasons(execute(image, batch(*writes, create("other")))[1]) == [""]


def test_a_batch_ends_with_the_write_that_reaches_its_number_of_partitions(image):
    writes = [create("a b", 9), *(create(name, 0) for name in "abc")]
    defaults = ClusterDefaults(partition_count=2)
    _, response = execute(image, batch(*writes, partitions_max=3), defaults=defaults)
    assert (len(reasons(response)), response.topic_batch.created_partition_count) == (3, 4)


def test_a_batch_fits_into_an_entry_also_while_a_broker_is_down(image):
    image = images.after(image, images.fence(image, 4))
    writes = (create(f"new{n}", 1_000, replication_factor=4) for n in range(40))
    decision = decide(image, batch(*writes), topic_id=bytes(16), defaults=ClusterDefaults())
    assert 1 < len(reasons(decision.reply)) < 10
    assert len(encode_entry(list(decision.commands), controller_epoch=1)) < ENTRY_BYTES_MAX


def test_a_retry_gets_the_same_results(image):
    opening = pb.ExecuteRequest(open_request_session=public.OpenRequestSessionRequest())
    image, opened = execute(image, opening)
    request_id = {"session_id": opened.open_request_session.session_id, "sequence": 1}
    request = batch(create("a"), create("a b"), DELETE, request_id=request_id)
    image, response = execute(image, request)
    assert reasons(response) == ["", "INVALID_TOPIC_NAME", ""]
    assert execute(image, request, topic_id=bytes(16)) == (image, response)


def test_other_kinds_of_write_fail_alone(image):
    writes = (pb.ExecuteRequest(), batch(create("a")), create("a"))
    assert reasons(execute(image, batch(*writes))[1]) == ["UNSUPPORTED", "UNSUPPORTED", ""]
