"""The replication factor and ``min.insync.replicas`` of topics."""

import pytest

from millstream.v1 import metadata_service_pb2 as public
from millstream_metadata.decisions.decision import ClusterDefaults
from millstream_metadata.image import Image
from millstream_metadata.topics.topic_config import effective
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from tests.fakes import metadata_images as images
from tests.fakes.metadata_requests import NEW_TOPIC_ID, execute

ENSURE = pb.ExecuteRequest(ensure_offsets_topic=pb.EnsureOffsetsTopic())


def create(name: str = "logs", **fields: object) -> pb.ExecuteRequest:
    return pb.ExecuteRequest(
        create_topic=public.CreateTopicRequest(name=name, **fields)  # type: ignore[arg-type]
    )


def refusal(image: Image, request: pb.ExecuteRequest) -> ServiceError:
    with pytest.raises(ServiceError) as caught:
        execute(image, request)
    return caught.value


@pytest.mark.parametrize(("brokers", "factor", "min_isr"), [(1, 1, 1), (2, 2, 1), (4, 3, 2)])
def test_by_default_a_topic_has_three_replicas_or_one_per_broker(
    brokers: int, factor: int, min_isr: int
) -> None:
    image = images.image_with(*range(1, brokers + 1))
    image, _ = execute(image, create())
    offsets, _ = execute(images.image_with(*range(1, brokers + 1)), ENSURE)
    for made in (image, offsets):
        for partition in made.topics[NEW_TOPIC_ID].partitions:
            assert len(partition.replicas) == len(partition.isr) == factor
            assert partition.min_isr == min_isr


def test_a_broker_that_is_down_counts_for_the_automatic_factor() -> None:
    image = images.image_with(1, 2, 3)
    image = images.after(image, images.fence(image, 3))
    explicit = ClusterDefaults(replication_factor=2, offsets_topic_replication_factor=2)
    for request in (create(), ENSURE):
        made, _ = execute(image, request)
        assert {len(one.replicas) for one in made.topics[NEW_TOPIC_ID].partitions} == {3}
        made, _ = execute(image, request, defaults=explicit)
        assert all(set(one.replicas) == {1, 2} for one in made.topics[NEW_TOPIC_ID].partitions)


def test_a_minimum_above_the_replication_factor_is_stored_and_all_replicas_are_required() -> None:
    own = {"min.insync.replicas": "3"}
    request = create(partition_count=1, replication_factor=2, configs=own)
    image, _ = execute(images.image_with(1, 2, 3), request)
    grow = public.CreatePartitionsRequest(topic_id=NEW_TOPIC_ID, partition_count=2)
    image, _ = execute(image, pb.ExecuteRequest(create_partitions=grow))
    alter = public.AlterConfigsRequest(topic="logs", set={"retention.ms": "7"})
    image, _ = execute(image, pb.ExecuteRequest(alter_configs=alter))
    topic = image.topics[NEW_TOPIC_ID]
    assert [partition.min_isr for partition in topic.partitions] == [2, 2]
    assert effective(topic.configs, {}, replication_factor=2)["min.insync.replicas"] == "3"


def test_the_topics_own_minimum_wins_over_the_default() -> None:
    image = images.image_with(1, 2, 3)
    own = {"min.insync.replicas": "3"}
    image, _ = execute(image, create(partition_count=1, configs=own))
    (partition,) = image.topics[NEW_TOPIC_ID].partitions
    assert partition.min_isr == 3

    def alter(**changes: object) -> pb.ExecuteRequest:
        request = public.AlterConfigsRequest(topic="logs", **changes)  # type: ignore[arg-type]
        return pb.ExecuteRequest(alter_configs=request)

    image, _ = execute(image, alter(unset=["min.insync.replicas"]))
    changed = image.topics[NEW_TOPIC_ID].partitions[0]
    assert (changed.min_isr, changed.partition_epoch) == (2, partition.partition_epoch + 1)
    image, _ = execute(image, alter(set={"flush.mode": "page_cache"}))
    assert image.topics[NEW_TOPIC_ID].partitions[0].partition_epoch == partition.partition_epoch + 2
    image, _ = execute(image, alter(set={"retention.ms": "7"}))
    assert image.topics[NEW_TOPIC_ID].partitions[0].partition_epoch == partition.partition_epoch + 2
