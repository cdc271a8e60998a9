"""Descriptions of replicas: leaders, in-sync replicas, reassignments and loads."""

import pytest

from millstream.v1 import metadata_service_pb2 as public
from millstream_metadata.image import Image
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_protocol.v1 import metadata_command_pb2 as command_pb
from millstream_server.cluster.serving import replica_listing
from millstream_server.cluster.serving.public_messages import (
    node_message,
    partition_message,
    topic_page,
)
from millstream_server.runtime.rpc.access import UNRESTRICTED
from tests.fakes import metadata_images as images
from tests.fakes.metadata_requests import execute


def cluster() -> Image:
    """Two topics on three of four brokers. One partition of each is being moved to the fourth."""
    image = images.image_with(1, 2, 3, 4)
    for number, name in ((1, "b"), (2, "a")):
        topic = images.add_topic(number, (1, 2, 3), (2, 1, 3), name=name, min_isr=3)
        image = images.after(image, topic)
        moves = [
            public.PartitionReassignment(
                topic_id=images.topic_id(number), partition=1, replica_ids=[4, 1]
            )
        ]
        request = public.AlterPartitionReassignmentsRequest(
            partitions=moves, throttle_bytes_per_s=5
        )
        image, _ = execute(image, pb.ExecuteRequest(alter_partition_reassignments=request))
    return image


def test_a_partition_shows_its_problems() -> None:
    image = cluster()
    state = image.topics[images.topic_id(1)].partitions[0]
    well = partition_message(state, with_isr=True)
    assert (well.under_replicated, well.under_min_in_sync_replicas) == (False, False)
    assert well.min_in_sync_replicas == 3
    image = images.after(image, images.fence(image, 3))
    topic = image.topics[images.topic_id(1)]
    ill = partition_message(topic.partitions[0], with_isr=True)
    assert (ill.under_replicated, ill.under_min_in_sync_replicas) == (True, True)
    assert list(ill.eligible_leader_replica_ids) == [3]
    moving = partition_message(topic.partitions[1], with_isr=True)
    assert (list(moving.adding_replica_ids), list(moving.removing_replica_ids)) == ([4], [2, 3])
    watched = partition_message(topic.partitions[0], with_isr=False)
    assert not watched.under_replicated, "watches leave out what changes with the in-sync set"


def test_a_replica_being_added_does_not_count_as_under_replicated() -> None:
    state = cluster().topics[images.topic_id(1)].partitions[1]
    assert state.isr == (2, 1, 3)
    assert not partition_message(state, with_isr=True).under_replicated


def test_loads_count_what_each_broker_leads_holds_and_lags() -> None:
    image = images.after(cluster(), images.fence(cluster(), 3))
    loads = {
        one.node_id: (one.leader_count, one.replica_count, one.out_of_sync_count)
        for one in replica_listing.broker_loads(image)
    }
    assert loads == {1: (2, 4, 0), 2: (2, 4, 0), 3: (0, 4, 4), 4: (0, 2, 2)}


def test_reassignments_are_listed_by_name_page_by_page() -> None:
    image = cluster()
    request = public.ListPartitionReassignmentsRequest(page_size=1)
    first = replica_listing.reassignments(image, request, UNRESTRICTED)
    (one,) = first.reassignments
    assert (one.topic, one.partition) == ("a", 1)
    assert list(one.target_replica_ids) == [4, 1]
    assert list(one.in_sync_replica_ids) == [2, 1, 3]
    assert (first.total_count, first.throttle_bytes_per_s, first.version) == (2, 5, image.version)
    request.page_token = first.next_page_token
    second = replica_listing.reassignments(image, request, UNRESTRICTED)
    assert [other.topic for other in second.reassignments] == ["b"]
    assert not second.next_page_token
    of_one = public.ListPartitionReassignmentsRequest(topic_ids=[images.topic_id(1)])
    assert [
        x.topic for x in replica_listing.reassignments(image, of_one, UNRESTRICTED).reassignments
    ] == ["b"]


def test_a_node_shows_that_it_is_decommissioned() -> None:
    mark = command_pb.ChangeDecommissioning(node_id=1, decommissioning=True)
    image = images.after(cluster(), images.command(change_decommissioning=mark))
    assert node_message(image.nodes[1], "").decommissioning
    assert not node_message(image.nodes[2], "").decommissioning


@pytest.mark.parametrize(("page_size", "bytes_max"), [(3, 1 << 20), (0, 300), (0, 1)])
def test_topics_are_listed_in_pages_of_a_bounded_size(page_size: int, bytes_max: int) -> None:
    image = images.image_with(1, 2)
    names = [f"topic-{number:02}" for number in range(10)]
    for number, name in enumerate(names):
        image = images.after(image, images.add_topic(number + 1, *[(1, 2)] * 5, name=name))
    found, token, pages = [], "", 0
    while pages == 0 or token:
        request = public.ListTopicsRequest(page_size=page_size, page_token=token)
        page = topic_page(image, request, bytes_max=bytes_max)
        assert len(page.topics) == 1 or page.ByteSize() <= bytes_max + 100
        found += [topic.name for topic in page.topics]
        token, pages = page.next_page_token, pages + 1
    assert found == names
    assert pages > 3


def test_pages_of_the_default_size_list_each_reassignment_once() -> None:
    request = public.ListPartitionReassignmentsRequest()
    pages = [replica_listing.reassignments(cluster(), request, UNRESTRICTED)]
    while pages[-1].next_page_token:
        request.page_token = pages[-1].next_page_token
        pages.append(replica_listing.reassignments(cluster(), request, UNRESTRICTED))
    assert [one.topic for page in pages for one in page.reassignments] == ["a", "b"]
