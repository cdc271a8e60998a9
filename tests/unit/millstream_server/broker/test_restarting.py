"""The replicas that a broker waits for after it starts and before it stops."""

import asyncio
from collections.abc import Awaitable, Callable

from msgspec.structs import replace
from structlog.testing import capture_logs

from millstream_metadata.image import Image, PartitionState, Reassignment
from millstream_server.broker.lifecycle.restarting import (
    count_catching_up,
    count_under_min_isr_without,
)
from tests.fakes.broker_node import BrokerNode
from tests.fakes.cluster import FakeMetadata
from tests.fakes.election_images import cluster, fenced, partition, restarted

StartBroker = Callable[..., Awaitable[BrokerNode]]


def with_partition(image: Image, state: PartitionState) -> Image:
    [(topic_id, topic)] = image.topics.items()
    return replace(image, topics={topic_id: replace(topic, partitions=(state,))})


def with_node(image: Image, node_id: int, **changes: bool) -> Image:
    node = replace(image.nodes[node_id], **changes)
    return replace(image, nodes={**image.nodes, node_id: node})


def three_of_which_one_came_back() -> Image:
    """Node 1 leads, node 2 is in the ISR, and node 3 is catching up."""
    return restarted(fenced(cluster(1, 2, 3, min_isr=2), 3), 3)


def test_a_broker_that_came_back_copies_first():
    image = three_of_which_one_came_back()
    assert [count_catching_up(image, node_id) for node_id in (1, 2, 3)] == [0, 0, 1]


def test_there_is_nothing_to_wait_for_in_a_new_cluster():
    assert count_catching_up(cluster(1, 2, 3), 3) == 0
    assert count_catching_up(Image(), 3) == 0


def test_nobody_waits_where_nobody_leads():
    image = fenced(three_of_which_one_came_back(), 1, 2)
    assert partition(image).leader_id is None
    assert count_catching_up(image, 3) == 0


def test_nobody_waits_for_a_failed_disk():
    assert (
        count_catching_up(with_node(three_of_which_one_came_back(), 3, log_dir_offline=True), 3)
        == 0
    )


def test_nobody_waits_for_replicas_that_a_reassignment_adds_or_takes_away():
    image = three_of_which_one_came_back()
    added = replace(partition(image), min_isr=1, reassignment=Reassignment((1, 2, 3), (3,), 2))
    leaves = replace(partition(image), reassignment=Reassignment((1, 2), (), min_isr=2))
    assert count_catching_up(with_partition(image, added), 3) == 0
    assert count_catching_up(with_partition(image, leaves), 3) == 0


def test_while_one_copies_the_others_are_needed():
    image = three_of_which_one_came_back()
    assert [count_under_min_isr_without(image, node_id) for node_id in (1, 2, 3)] == [1, 1, 0]


def test_who_stops_waits_for_nobody_that_does_not_come():
    image = three_of_which_one_came_back()
    assert count_under_min_isr_without(with_node(image, 3, shutting_down=True), 1) == 0
    assert count_under_min_isr_without(fenced(image, 3), 1) == 0


def test_nobody_waits_where_enough_are_left_or_there_are_too_few_already():
    assert count_under_min_isr_without(cluster(1, 2, 3, min_isr=2), 1) == 0
    too_few = replace(partition(three_of_which_one_came_back()), isr=(1,))
    assert (
        count_under_min_isr_without(with_partition(three_of_which_one_came_back(), too_few), 1) == 0
    )


async def test_a_broker_waits_until_it_is_in_sync_or_time_is_up(
    start_broker: StartBroker, metadata: FakeMetadata
) -> None:
    node = await start_broker()
    metadata.create_topic("logs", [2])
    metadata.change_partition("logs", 0, replicas=(2, 1), isr=(2,))
    with capture_logs() as logs:
        await node.app.wait_in_sync(timeout_ms=0)
    assert "ready before all replicas have rejoined the ISR" in [line["event"] for line in logs]
    waiting = asyncio.ensure_future(node.app.wait_in_sync(timeout_ms=60_000))
    await asyncio.sleep(0)
    assert not waiting.done()
    metadata.change_partition("logs", 0, isr=(2, 1))
    await asyncio.wait_for(waiting, 30)
