"""A leader reports a handover only when its followers have caught up, or their time is over."""

import asyncio
from types import SimpleNamespace

import pytest

from millstream_metadata.image import Handover, Reassignment
from millstream_server.broker.replication.handover_reports import HandoverReports
from millstream_server.broker.resources.config import BrokerConfig
from tests.fakes.manual_clock import ManualClock
from tests.waiting import until

WAIT_MS = BrokerConfig().handover_wait_ms


class WatchedClock(ManualClock):
    """Each check of the followers reads the clock."""

    readings = 0

    def monotonic_ms(self):
        self.readings += 1
        return super().monotonic_ms()


class LedPartition:
    """The local state of a partition, whose followers lag as the test says."""

    def __init__(self, lagging_ids=()):
        self.leading = True
        self.in_sync = SimpleNamespace(partition_epoch=0, committed=(1, 2, 3))
        self.lagging_ids = set(lagging_ids)

    def lagging(self, node_ids):
        return [node_id for node_id in node_ids if node_id in self.lagging_ids]


class Leader:
    """Node 1 leads "logs", and the nodes 2 and 3 follow it."""

    def __init__(self, metadata):
        for node_id in (1, 2, 3):
            metadata.register(node_id, port=0)
        topic_id = metadata.create_topic("logs", [1], replicas=[(1, 2, 3)])
        self._metadata, self._view = metadata, metadata.view(1)
        self.clock, self.partition = WatchedClock(), LedPartition()
        self.disk = SimpleNamespace(refuses=False)
        context = SimpleNamespace(
            node_id=1, cluster=self._view, clock=self.clock, config=BrokerConfig(), disk=self.disk
        )
        by_key = {(topic_id, 0): SimpleNamespace(state=self.partition)}
        self.handovers = HandoverReports(SimpleNamespace(context=context, by_key=by_key))
        self._view.subscribe(self.handovers.image_changed)

    def hand_over(self, successor_id=None, lagging_ids=(), **changes):
        self._metadata.change_partition("logs", 0, handover=Handover(successor_id), **changes)
        self.partition.in_sync.partition_epoch += 1
        self.partition.lagging_ids = set(lagging_ids)

    async def next_check(self):
        readings = self.clock.readings
        await until(lambda: self.clock.readings > readings)

    async def report_after(self, time_ms=0):
        """Return the lagging replicas in the leader's report, or None if it has sent none."""
        self.clock.advance(time_ms)
        await self.next_check()
        for request in self._view.executed:
            return list(request.report_handovers.handovers[0].lagging_replica_ids)
        return None


@pytest.fixture
async def leader(metadata):
    leader = Leader(metadata)
    reporting = asyncio.create_task(leader.handovers.run())
    yield leader
    reporting.cancel()
    await asyncio.wait([reporting])


async def test_a_handover_is_reported_once_the_successor_has_caught_up(leader):
    leader.hand_over(2, lagging_ids=[2])
    assert await leader.report_after(WAIT_MS - 1) is None
    leader.partition.lagging_ids.clear()
    assert await leader.report_after() == []


async def test_a_handover_waits_for_an_eligible_replica_outside_of_the_isr(leader):
    leader.hand_over(lagging_ids=[3], isr=(1, 2), elr=(3,))
    assert await leader.report_after(WAIT_MS - 1) is None
    assert await leader.report_after(1) == [3]


async def test_an_election_waits_only_briefly_for_replicas_other_than_its_successor(leader):
    leader.hand_over(2, lagging_ids=[3])
    assert await leader.report_after() is None
    assert await leader.report_after(WAIT_MS - 1) == [3]


async def test_an_election_during_a_reassignment_waits_for_every_replica(leader):
    moved = Reassignment(target=(3, 2), added=(), min_isr=1)
    leader.hand_over(2, lagging_ids=[3], reassignment=moved)
    assert await leader.report_after(WAIT_MS - 1) is None
    assert await leader.report_after(1) == [3]


async def test_an_election_on_a_draining_leader_waits_for_every_replica(leader, metadata):
    metadata.change_node(1, shutting_down=True)
    leader.hand_over(2, lagging_ids=[3])
    assert await leader.report_after(WAIT_MS - 1) is None
    assert await leader.report_after(1) == [3]


async def test_a_handover_is_not_reported_while_the_replica_still_accepts_writes(leader):
    leader.hand_over(2)
    leader.partition.in_sync.partition_epoch -= 1  # The replica has not seen the handover yet.
    assert await leader.report_after(WAIT_MS) is None
    leader.partition.in_sync.partition_epoch += 1
    assert await leader.report_after() == []


async def test_a_replica_that_does_not_lead_yet_is_reported_only_if_its_disk_is_full(leader):
    leader.partition.leading = False
    leader.hand_over(2)
    assert await leader.report_after(WAIT_MS) is None
    leader.disk.refuses = True
    assert await leader.report_after() == []


async def test_a_leader_that_stops_without_the_controller_waits_for_all_partitions(leader):
    behind = LedPartition(lagging_ids=[2])
    waiting = asyncio.create_task(leader.handovers.wait_for_followers([LedPartition(), behind]))
    await leader.next_check()
    assert not waiting.done()
    behind.lagging_ids.clear()
    await waiting
