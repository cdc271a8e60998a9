"""A leader stores the trims that a replica has missed, and later leaders repeat them."""

import asyncio
from types import SimpleNamespace

import pytest

from millstream_metadata.decisions.in_sync import PARTITIONS_PER_REQUEST_MAX
from millstream_metadata.image import Trim
from millstream_protocol.errors import ServiceError
from millstream_server.broker.admin.missed_trims import MissedTrims
from millstream_server.broker.replicas.trims import reapply_trims
from millstream_server.broker.resources.config import BrokerConfig
from millstream_server.broker.state.partition import Partition
from tests.fakes import metadata_images as images
from tests.fakes.metadata_requests import execute
from tests.fakes.storage import Appender, begin_epoch, make_batch

TOPIC = images.topic_id(1)


class Cluster:
    """Broker 1 leads all partitions, and broker 2 never reports."""

    node_epoch = 1

    def __init__(self, count: int) -> None:
        image = images.image_with(1, 2)
        self.image = images.after(
            image, images.raise_version(image), images.add_topic(1, *[(1, 2)] * count)
        )
        self.request_count = 0
        self.trims = MissedTrims(SimpleNamespace(cluster=self, node_id=1, config=BrokerConfig()))
        self.leaders = [Partition(TOPIC, "logs", number, 1) for number in range(count)]
        for leader in self.leaders:
            leader.elect(self.image.partition(TOPIC, leader.number), 100, 100)

    async def execute(self, request, *, timeout_ms):
        self.request_count += 1
        await asyncio.sleep(0)
        self.image, response = execute(self.image, request)
        return response

    def stored(self) -> set[int]:
        partitions = self.image.topics[TOPIC].partitions
        return {state.trims[-1].start_offset for state in partitions}


@pytest.mark.parametrize(("excess", "request_count"), [(0, 2), (1, 3)])
async def test_trims_that_wait_for_a_request_share_the_next_ones(excess, request_count):
    cluster = Cluster(1 + PARTITIONS_PER_REQUEST_MAX + excess)
    await asyncio.gather(*(cluster.trims.store_if_missed(one, 7) for one in cluster.leaders))
    assert (cluster.stored(), cluster.request_count) == ({7}, request_count)


async def test_the_highest_of_concurrent_trims_is_stored():
    cluster = Cluster(1)
    (leader,) = cluster.leaders
    await asyncio.gather(*(cluster.trims.store_if_missed(leader, offset) for offset in (3, 9, 5)))
    assert cluster.stored() == {9}


async def test_a_trim_that_every_replica_has_confirmed_is_not_stored():
    cluster = Cluster(1)
    (leader,) = cluster.leaders
    leader.followers.report(2, 2, 0, 100, 100, 100, 0)
    leader.followers.begins_at(2, 7)
    await cluster.trims.store_if_missed(leader, 7)
    assert not cluster.request_count


async def test_a_stored_trim_is_removed_once_every_replica_has_confirmed_it():
    cluster = Cluster(1)
    (leader,) = cluster.leaders
    leader.begin_epoch(leader.leader_epoch, 100, 100, 100)
    replicas = [SimpleNamespace(state=leader, log=SimpleNamespace(start_offset=9))]
    await cluster.trims.store_if_missed(leader, 7)
    await cluster.trims.remove_confirmed(replicas)
    assert cluster.stored() == {7}
    leader.followers.report(2, 2, 0, 100, 100, 100, 0)
    leader.followers.begins_at(2, 7)
    await asyncio.gather(
        cluster.trims.store_if_missed(leader, 9), cluster.trims.remove_confirmed(replicas)
    )
    assert cluster.stored() == {9}, "a late removal does not affect a newer trim"
    leader.followers.begins_at(2, 9)
    await cluster.trims.remove_confirmed(replicas)
    assert cluster.image.partition(TOPIC, 0).trims == ()


async def test_the_trim_of_a_deposed_leader_fails():
    cluster = Cluster(1)
    cluster.image = images.after(cluster.image, images.fence(cluster.image, 1))
    with pytest.raises(ServiceError, match="has not stored it"):
        await cluster.trims.store_if_missed(cluster.leaders[0], 7)


@pytest.mark.parametrize(
    ("trim", "start_offset"),
    [(Trim(1, 2), 2), (Trim(2, 50), 3), (Trim(3, 50), 6), (Trim(0, 50), 0)],
)
def test_a_repeated_trim_keeps_the_records_of_later_epochs(trim, start_offset):
    appender = Appender()
    appender.append(make_batch([b"a"] * 3), epoch=1)
    begin_epoch(appender.directory, appender.log, 3)
    appender.append(make_batch([b"a"] * 3), epoch=3)
    reapply_trims(appender.log, [trim])
    assert appender.log.start_offset == start_offset


async def test_a_lower_trim_of_a_leader_with_a_shorter_log_does_not_undo_the_earlier_trim():
    cluster = Cluster(1)
    (leader,) = cluster.leaders
    missed_both = Appender()
    missed_both.append(make_batch([b"a"] * 9), epoch=leader.leader_epoch)
    await cluster.trims.store_if_missed(leader, 7)
    for command, node_id in ((images.fence, 2), (images.fence, 1), (images.unfence, 1)):
        cluster.image = images.after(cluster.image, command(cluster.image, node_id))
    leader.elect(cluster.image.partition(TOPIC, 0), 4, 4)
    await cluster.trims.store_if_missed(leader, 5)
    assert cluster.stored() == {5}
    reapply_trims(missed_both.log, cluster.image.partition(TOPIC, 0).trims)
    assert missed_both.log.start_offset == 7
    await cluster.trims.store_if_missed(leader, 7)
    assert cluster.image.partition(TOPIC, 0).trims == (Trim(leader.leader_epoch, 7),)
