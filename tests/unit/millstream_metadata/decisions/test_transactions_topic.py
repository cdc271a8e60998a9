"""The creation of ``__transaction_state``."""

import pytest

from millstream.v1 import metadata_service_pb2 as public
from millstream_metadata.decisions.decision import ClusterDefaults
from millstream_metadata.image import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from tests.fakes import metadata_images as images
from tests.fakes.metadata_requests import execute

ENSURE = pb.ExecuteRequest(ensure_transactions_topic=pb.EnsureTransactionsTopic())
CREATE = pb.ExecuteRequest(create_topic=public.CreateTopicRequest(name=TRANSACTIONS_TOPIC))
PAGE_CACHE = ClusterDefaults(topic_configs={"flush.mode": "page_cache"})


def with_groups(defaults=None):
    image = images.with_nodes(images.image_with(1), 2, roles=("coordinator",))
    request = pb.ExecuteRequest(ensure_offsets_topic=pb.EnsureOffsetsTopic())
    return execute(image, request, defaults=defaults, topic_id=b"o" * 16)[0]


def upgraded(image):
    return images.after(image, images.raise_version(image))


def test_the_topic_is_created_once_and_shares_the_leases_of_the_groups():
    before = upgraded(with_groups())
    assert before.transaction_shards == ()
    image, _ = execute(before, ENSURE)
    topic = image.topic(TRANSACTIONS_TOPIC)
    assert (topic.internal, topic.configs["cleanup.policy"]) == (True, "compact")
    assert image.transaction_shards == image.shards == before.shards
    assert len(topic.partitions) == len(image.shards)
    assert execute(image, ENSURE)[0] is image


def test_both_internal_topics_are_synced_once_transactions_are_used():
    def modes(image, name):
        return {one.flush_mode for one in image.topic(name).partitions}

    image = upgraded(with_groups(PAGE_CACHE))
    assert modes(image, OFFSETS_TOPIC) == {"page_cache"}
    image, _ = execute(image, ENSURE, defaults=PAGE_CACHE)
    assert modes(image, OFFSETS_TOPIC) == modes(image, TRANSACTIONS_TOPIC) == {"fsync"}


def test_the_name_is_reserved_after_the_upgrade():
    with pytest.raises(ServiceError, match="INTERNAL_TOPIC"):
        execute(upgraded(with_groups()), CREATE)


def test_an_older_topic_with_the_name_stays_an_ordinary_topic():
    image = upgraded(
        images.after(with_groups(), images.add_topic(9, (1,), name="__transaction_state"))
    )
    with pytest.raises(ServiceError, match="which an ordinary topic has"):
        execute(image, ENSURE)
    assert image.transaction_shards == ()
    delete = pb.ExecuteRequest(delete_topic=public.DeleteTopicRequest(topic_id=images.topic_id(9)))
    assert execute(execute(image, delete)[0], ENSURE)[0].transaction_shards
