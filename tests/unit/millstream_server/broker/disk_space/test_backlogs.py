"""Records that wait to be sealed neither evict history nor fill a new replica's disk."""

import asyncio
from functools import partial
from random import Random

import pytest
from msgspec.structs import replace
from structlog.testing import capture_logs

from millstream_server.runtime.system.production import SystemFiles
from tests.fakes.broker_node import batch_of, produce_request, with_config
from tests.fakes.older_leaders import send_only_batches
from tests.fakes.sealing_worker import UnreliableWorker
from tests.sealing import until_sealed
from tests.waiting import until

pytestmark = pytest.mark.slow

MB = 10**6
LIMIT = 2 * MB
RETENTION = {"retention.bytes": str(LIMIT)}
SAMPLE_MS = "millstream_server.sealing.broker.lasting_backlog._SAMPLE_MS"
config = partial(with_config, upkeep_interval_ms=10, retention_interval_ms=10, seal_ms=40)


class SmallDisk(SystemFiles):
    """A disk of 50 MB, of which other programs leave 10 MB to the logs."""

    node = None

    def disk_usage(self, path):
        logs = self.node.app.directory.all_logs() if self.node else ()
        return 50 * MB, max(0, 10 * MB - sum(log.size_bytes for log in logs))


class LargeDisk(SystemFiles):
    free_bytes = 10**12

    def disk_usage(self, path):
        return 10**12, self.free_bytes


async def write(node, topic="logs", count=60):
    """Write records of 200 kB, which take 7 kB once they are sealed."""
    topic_id, random = node.metadata.image.topic_ids[topic], Random(1)
    for _ in range(count):
        batch = batch_of(random.randbytes(3_000).hex().encode().ljust(200_000, b"x"))
        async for response in node.stub.Produce([produce_request(topic_id, batch)]):
            assert not any(result.error for result in response.results)


async def with_history(start_broker, count=60, **changes):
    leader = await start_broker(config=config(**changes))
    await leader.lead("logs", segment_bytes=str(MB))
    await write(leader, count=count)
    await until_sealed(leader.replica("logs").log)
    return leader


def configure(metadata, configs):
    topic = metadata.image.topic("logs")
    metadata.put_topic(replace(topic, configs={**topic.configs, **configs}))


def stop_sealing(node):
    worker = UnreliableWorker(node)
    worker.may_run.clear()
    return worker.may_run.set


async def assign_until_paused(metadata):
    with capture_logs() as logged:
        metadata.change_partition("logs", 0, replicas=(1, 2))
        await until(lambda: any(entry["event"] == "replication paused" for entry in logged))


async def until_in_isr(metadata):
    await until(lambda: 2 in metadata.image.topic("logs").partitions[0].isr)


async def assert_nothing_deleted(node):
    await asyncio.sleep(0.3)  # The limits are applied many times.
    assert node.replica("logs").log.start_offset == 0


async def test_a_new_replica_that_copies_files_has_no_backlog(start_broker, metadata, monkeypatch):
    leader = await with_history(start_broker, 20)
    follower = await start_broker(2, config=config(disk_bytes_max=LIMIT))
    stop_sealing(follower)
    monkeypatch.setattr(SAMPLE_MS, 1)
    metadata.change_partition("logs", 0, replicas=(1, 2))
    await until_in_isr(metadata)
    await assert_nothing_deleted(leader)
    log = follower.replica("logs").log
    assert (log.start_offset, log.end_offset, log.sealer.backlog().rolled_bytes) == (0, 20, 0)


async def test_a_new_replica_whose_batches_exceed_its_limit_deletes_nothing(
    start_broker, metadata, monkeypatch
):
    send_only_batches(monkeypatch)
    leader = await with_history(start_broker, 20)
    follower = await start_broker(2, config=config(disk_bytes_max=LIMIT))
    resume = stop_sealing(follower)
    metadata.hold_alter = asyncio.Event()
    with monkeypatch.context() as patch:
        patch.setattr(SAMPLE_MS, 1)
        metadata.change_partition("logs", 0, replicas=(1, 2))
        await until(lambda: sum(log.end_offset for log in follower.app.directory.all_logs()) == 20)
        await assert_nothing_deleted(leader)
    metadata.hold_alter.set()
    await until_in_isr(metadata)
    await assert_nothing_deleted(follower)
    resume()
    await until_sealed(follower.replica("logs").log)
    await assert_nothing_deleted(leader)


async def test_a_new_replica_leaves_space_for_other_partitions_even_if_sealing_is_stuck(
    start_broker, metadata, monkeypatch
):
    send_only_batches(monkeypatch)
    leader, disk = await with_history(start_broker), SmallDisk()
    disk.node = follower = await start_broker(2, config=config(), files=disk)
    resume = stop_sealing(follower)
    await assign_until_paused(metadata)
    await until(lambda: follower.app.replicas.context.disk.is_short)
    await assert_nothing_deleted(leader)
    assert not follower.app.rejection_reason()
    metadata.create_topic("logs.other", [1], replicas=[(1, 2)])
    await leader.until_leading("logs.other")
    await write(leader, "logs.other", 1)
    assert follower.replica("logs.other").log.end_offset == 1
    resume()
    await until_in_isr(metadata)


@pytest.mark.full
async def test_stuck_sealing_does_not_keep_a_replica_out_of_the_isr(
    start_broker, metadata, monkeypatch
):
    send_only_batches(monkeypatch)
    leader = await with_history(start_broker)
    stop_sealing(await start_broker(2, config=config(disk_bytes_max=LIMIT), files=LargeDisk()))
    metadata.change_partition("logs", 0, replicas=(1, 2))
    await until_in_isr(metadata)
    await assert_nothing_deleted(leader)


async def test_a_follower_in_the_isr_never_waits_for_sealing(start_broker, metadata):
    leader = await start_broker(config=config())
    stop_sealing(follower := await start_broker(2, config=config(disk_bytes_max=LIMIT)))
    metadata.create_topic("logs", [1], replicas=[(1, 2)])
    await leader.until_leading("logs")
    await write(leader)
    assert follower.replica("logs").log.end_offset == 60


async def test_a_new_leader_with_a_backlog_keeps_the_history(start_broker, metadata, monkeypatch):
    send_only_batches(monkeypatch)
    await with_history(start_broker)
    configure(metadata, RETENTION)
    stop_sealing(follower := await start_broker(2, config=config(), files=LargeDisk()))
    metadata.change_partition("logs", 0, replicas=(1, 2))
    await until_in_isr(metadata)
    metadata.change_partition("logs", 0, leader_id=2, leader_epoch=2)
    await follower.until_leading("logs")
    await assert_nothing_deleted(follower)


@pytest.mark.sampled
@pytest.mark.parametrize("limit", ["topic", "broker"])
async def test_a_burst_evicts_history_only_if_it_stays_unsealed(
    start_broker, metadata, monkeypatch, limit
):
    node = await with_history(start_broker, 20, disk_bytes_max=LIMIT if limit == "broker" else None)
    configure(metadata, RETENTION if limit == "topic" else {})
    stop_sealing(node)
    await write(node)
    await assert_nothing_deleted(node)
    monkeypatch.setattr(SAMPLE_MS, 1)
    await until(lambda: node.replica("logs").log.size_bytes <= LIMIT + MB)


async def test_an_unsealed_topic_gets_time_for_its_compaction(start_broker, metadata):
    node = await with_history(start_broker, 20, compaction_interval_ms=10**7)
    configure(metadata, {**RETENTION, "cleanup.policy": "compact,delete"})
    await until(lambda: not node.replica("logs").log.sealer.has_sealed)
    await assert_nothing_deleted(node)


async def test_a_limit_frees_a_disk_that_is_too_full_for_sealing(start_broker, metadata):
    disk = LargeDisk()
    node = await start_broker(config=config(), files=disk)
    stop_sealing(node)
    await node.lead("logs", retention_bytes=str(LIMIT))
    await write(node)
    disk.free_bytes = MB
    await until(lambda: node.replica("logs").log.size_bytes < 2 * LIMIT)


async def test_the_limit_stops_waiting_for_sealing_once_a_flood_is_rejected(start_broker):
    disk = SmallDisk()
    disk.node = node = await start_broker(config=config(disk_bytes_max=LIMIT), files=disk)
    stop_sealing(node)
    await node.lead("logs", segment_bytes=str(MB))
    log = node.replica("logs").log
    await write(node, count=20)
    await assert_nothing_deleted(node)
    request = produce_request(log.key.topic_id, batch_of(bytes(200_000)))
    for _ in range(20):
        async for _response in node.stub.Produce([request]):
            pass  # Some of these are rejected.
    for _ in range(3):
        await until(lambda: log.size_bytes <= LIMIT + MB)
        await until(lambda: not node.app.replicas.context.disk.is_short)
        await write(node, count=10)
