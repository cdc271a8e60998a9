"""Brokers evict only what the archive has, and followers continue after the evicted records.

The tests commit the pointers themselves, so an outage of the archive is a pointer that stays.
"""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from millstream.v1 import broker_service_pb2 as pb
from millstream_metadata.archive import ArchivePointer, ArchiveState
from millstream_metadata.topics.stored_configs import TIERED
from millstream_server.broker.disk_space import eviction, limit
from millstream_server.broker.disk_space.eviction import Eviction
from millstream_server.broker.replication import follower_session
from millstream_server.runtime.system.production import SystemFiles
from tests.fakes.broker_node import batch_of, produce_request, with_config
from tests.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("manual_sealing")]

MB = 10**6
AT_ONCE = {"local.retention.bytes": "0"}


class SmallDisk(SystemFiles):
    """A disk whose free space depends only on the logs."""

    node = None

    def __init__(self, total_bytes):
        super().__init__()
        self.total_bytes = total_bytes

    def disk_usage(self, path):
        logs = self.node.app.directory.all_logs() if self.node else ()
        return self.total_bytes, max(0, self.total_bytes - sum(log.size_bytes for log in logs))


@pytest.fixture(autouse=True)
def final_sizes(monkeypatch):
    """No segment is ever sealed here, so each counts towards the size limits in full."""
    for module in (eviction, limit):
        monkeypatch.setattr(module, "lasting_bytes", lambda *_: None)


@pytest.fixture
def start(start_broker):
    async def start(node_id=1, disk_bytes=1000 * MB, **changes):
        config = with_config(upkeep_interval_ms=10, in_sync_check_ms=20, **changes)
        disk = SmallDisk(disk_bytes)
        disk.node = node = await start_broker(node_id, config=config, files=disk)
        node.app.archive.binding = SimpleNamespace(allows_local_deletion=True, usable=True)
        node.app.archive.checked_end = lambda _key, end: end
        return node

    return start


async def create(leader, configs=None, replicas=(1,), name="logs"):
    """Create a tiered topic in which each record of ``write`` gets its own segment."""
    configs = {TIERED: "true", "segment.bytes": "100000", **(configs or {})}
    leader.metadata.create_topic(name, [1], configs, replicas=[replicas])
    leader.metadata.change_partition(name, 0, isr=(1,))
    await leader.until_leading(name)


async def write(node, count, topic="logs", **fields):
    request = produce_request(
        node.metadata.image.topic_ids[topic], batch_of(bytes(99_000), **fields)
    )
    for _ in range(count):
        async for response in node.stub.Produce([request]):
            assert not any(result.error for result in response.results)


def commit(metadata, end, topic="logs", **changes):
    fields = dict.fromkeys(ArchivePointer.__struct_fields__, 1)
    pointer = ArchivePointer(**fields | {"start_offset": 0, "end_offset": end} | changes)
    pointers = {**metadata.image.archive.pointers, (metadata.image.topic_ids[topic], 0): pointer}
    metadata.change(replace(metadata.image, archive=ArchiveState("id", pointers)))


async def elect(node, epoch, **changes):
    changes |= {"leader_id": node.node_id, "leader_epoch": epoch, "isr": (node.node_id,)}
    node.metadata.change_partition("logs", 0, **changes)
    await node.until_leading("logs")


def offsets(node, topic="logs"):
    log = node.app.directory.logs.get((node.metadata.image.topic_ids[topic], 0))
    return log and (log.start_offset, log.local_start_offset, log.end_offset)


async def until_offsets(node, *expected, topic="logs"):
    await until(
        lambda: offsets(node, topic) == expected, lambda: f"{expected}, not {offsets(node, topic)}"
    )


async def until_in_sync(node):
    key = node.metadata.image.topic_ids["logs"], 0
    await until(lambda: node.node_id in node.metadata.image.partition(*key).isr)


@pytest.mark.parametrize("obstacle", ["another history", "no marker", "conflict", "empty manifest"])
async def test_nothing_is_evicted_unless_the_archive_matches_the_log(start, metadata, obstacle):
    node = await start(disk_bytes_max=1)
    archive = node.app.archive
    await create(node, AT_ONCE)
    await write(node, 4)
    archive.binding.allows_local_deletion = obstacle != "no marker"
    if obstacle == "conflict":
        archive.progress.partitions = {node.replica("logs").log.key: SimpleNamespace(conflict="?")}
    changes = {
        "another history": {"last_epoch": 0},
        "empty manifest": {"segment_count": 0, "start_offset": 2},
    }
    commit(metadata, 2, **changes.get(obstacle, {}))
    await Eviction(node.app.replicas).turn(is_freeing=False)
    assert offsets(node) == (0, 0, 4)
    archive.binding.allows_local_deletion = True
    archive.progress.partitions = {}
    commit(metadata, 2)
    await until_offsets(node, 0, 2, 4)


async def test_the_disk_limit_deletes_nothing_while_the_archive_is_down(start, metadata):
    node = await start(disk_bytes_max=MB)
    await create(node)
    await create(node, {TIERED: "false"}, name="logs.local")
    await write(node, 5, "logs.local")
    await write(node, 12)
    await until(lambda: node.scrape("millstream_disk_limit_exceeded"))
    assert offsets(node) == (0, 0, 12)
    commit(metadata, 11)
    await until_offsets(node, 0, 7, 12)
    await until(lambda: not node.scrape("millstream_disk_limit_exceeded"))
    assert offsets(node, "logs.local") == (0, 0, 5)
    assert not node.scrape("millstream_disk_limit_deleted_records_total")


async def test_a_nearly_full_disk_evicts_the_oldest_segments(start, metadata):
    node = await start(disk_bytes=4 * MB)
    for topic, count in (("old", 5), ("logs", 30)):
        await create(node, name=topic)
        await write(node, count, topic)
    commit(metadata, 29)
    commit(metadata, 4, "old")
    await until_offsets(node, 0, 3, 5, topic="old")
    assert offsets(node) == (0, 0, 30)


async def test_a_trash_that_is_never_empty_does_not_prevent_eviction(start, metadata, monkeypatch):
    node = await start(disk_bytes=4 * MB)
    await create(node)
    trash = node.app.directory.trash
    monkeypatch.setattr(trash, "free_some", lambda _: False)
    trash.take([f"{node.app.directory.path}/other.deleted"])
    await write(node, 35)
    commit(metadata, 34)
    await until_offsets(node, 0, 3, 35)


async def test_a_new_replica_replicates_only_the_local_part_and_can_lead(start, metadata):
    leader = await start()
    await create(leader, AT_ONCE, (1, 2))
    await write(leader, 1, producer_id=7)
    for epoch in (2, 3):
        await elect(leader, epoch)
        await write(leader, 3)
    commit(metadata, 5, last_epoch=3)
    await until_offsets(leader, 0, 5, 7)
    follower = await start(2)
    await until_in_sync(follower)
    assert follower.app.counters.replication_bytes_in < 3 * 99_000
    await elect(follower, 4)
    await write(follower, 1, producer_id=7)
    assert offsets(follower) == (0, 5, 7)
    replica = follower.replica("logs")
    assert (replica.truncated_offset(2, 4), replica.truncated_offset(1, 2)) == (None, 1)

    await until_in_sync(leader)
    deletion = pb.RecordDeletion(topic="logs", before_offset=2)
    await follower.stub.DeleteRecords(pb.DeleteRecordsRequest(deletions=[deletion]))
    assert offsets(leader) == offsets(follower) == (2, 5, 7)


async def test_descriptions_of_evicted_records_are_divided_among_messages(
    start, metadata, monkeypatch
):
    monkeypatch.setattr(follower_session, "_NOTICE_BYTES_MAX", 1)
    leader = await start()
    for topic in "abc":
        await create(leader, AT_ONCE, (1, 2), topic)
        await write(leader, 2, topic)
        commit(metadata, 1, topic)
        await until_offsets(leader, 0, 1, 2, topic=topic)
    follower = await start(2)
    for topic in "abc":
        await until_offsets(follower, 0, 1, 2, topic=topic)


async def left_behind(start, metadata):
    """Return a leader with eight records, whose follower has stopped after two."""
    leader, follower = await start(), await start(2)
    await create(leader, AT_ONCE, (1, 2))
    await until_in_sync(follower)
    await write(leader, 2)
    await follower.stop()
    await elect(leader, 2)
    await write(leader, 6)
    return leader


@pytest.mark.parametrize("start_offset", [0, 1, 2, 3])
async def test_a_lagging_follower_gets_both_start_offsets(start, metadata, start_offset):
    leader = await left_behind(start, metadata)
    commit(metadata, 6, start_offset=start_offset, last_epoch=2)
    await until_offsets(leader, start_offset, 6, 8)
    follower = await start(2)
    await until_offsets(follower, start_offset, 6, 8)
    assert follower.replica("logs").log.evicted_part() == leader.replica("logs").log.evicted_part()


async def test_an_unclean_election_below_the_local_start_replicates_the_log_again(start, metadata):
    former = await left_behind(start, metadata)
    commit(metadata, 6, last_epoch=2)
    await until_offsets(former, 0, 6, 8)
    metadata.change_partition("logs", 0, leader_id=None)
    await until(lambda: not former.replica("logs").state.leading)
    leader = await start(2)
    await elect(leader, 3, recovering=True)
    await until_in_sync(former)
    await write(leader, 6)
    for node in (former, leader):
        await Eviction(node.app.replicas).turn(is_freeing=False)
        assert offsets(node) == (0, 0, 8)


async def test_a_follower_with_a_smaller_disk_evicts_while_it_catches_up(start, metadata):
    leader = await start(replication_message_bytes=100_000)
    await create(leader, replicas=(1, 2))
    await write(leader, 40)
    await elect(leader, 2)
    await write(leader, 2)
    commit(metadata, 41, last_epoch=2)
    follower = await start(2, disk_bytes=2 * MB, disk_look_after_bytes=1)
    await until_in_sync(follower)
    await until(lambda: offsets(follower)[1] > 20)
    assert (offsets(leader), offsets(follower)[0]) == ((0, 0, 42), 0)
