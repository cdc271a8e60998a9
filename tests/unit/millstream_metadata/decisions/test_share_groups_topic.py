"""The creation of ``__share_group_state``."""

import pytest

from millstream.v1 import metadata_service_pb2 as public
from millstream_metadata.image import SHARE_GROUPS_TOPIC
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from tests.fakes import metadata_images as images
from tests.fakes.metadata_requests import execute
from tests.unit.millstream_metadata.decisions.test_transactions_topic import (
    PAGE_CACHE,
    upgraded,
    with_groups,
)

ENSURE = pb.ExecuteRequest(ensure_share_groups_topic=pb.EnsureShareGroupsTopic())
CREATE = pb.ExecuteRequest(create_topic=public.CreateTopicRequest(name=SHARE_GROUPS_TOPIC))


def test_the_topic_is_created_once_compacted_and_synced_and_shares_the_leases_of_the_groups():
    before = upgraded(with_groups(PAGE_CACHE))
    assert before.queue_shards == ()
    image, _ = execute(before, ENSURE, defaults=PAGE_CACHE)
    topic = image.topic(SHARE_GROUPS_TOPIC)
    assert (topic.internal, topic.configs["cleanup.policy"]) == (True, "compact")
    assert [one.flush_mode for one in topic.partitions] == ["fsync"] * len(before.shards)
    assert image.queue_shards == before.shards
    assert execute(image, ENSURE)[0] is image


def test_the_name_is_reserved_after_the_upgrade():
    with pytest.raises(ServiceError, match="INTERNAL_TOPIC"):
        execute(upgraded(with_groups()), CREATE)


def test_an_older_topic_with_the_name_stays_an_ordinary_topic():
    image = upgraded(
        images.after(with_groups(), images.add_topic(9, (1,), name="__share_group_state"))
    )
    with pytest.raises(ServiceError, match="queues need the name __share_group_state"):
        execute(image, ENSURE)
    assert image.queue_shards == ()
