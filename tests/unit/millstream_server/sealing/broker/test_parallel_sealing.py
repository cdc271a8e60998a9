"""A broker that is behind seals several logs at once."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from millstream_server.broker.resources.disk_shares import tight_below_bytes
from millstream_server.sealing.broker import backlog, scheduler
from tests.fakes.broker_node import BrokerNode, with_config
from tests.fakes.cluster import FakeMetadata
from tests.fakes.memory_files import MemoryFiles
from tests.fakes.sealing_worker import UnreliableWorker
from tests.sealing import until_sealed
from tests.unit.millstream_server.sealing.broker.test_sealing import (
    MIB,
    SizedDisk,
    write,
)
from tests.waiting import LIMIT_S, until

pytestmark = pytest.mark.slow

# One call of ``write`` puts sealing behind.
CONFIG = with_config(
    seal_ms=40, seal_bytes=8192, upkeep_interval_ms=10, processors=8, seal_workers_max=2
)


@pytest.fixture
def disk() -> SizedDisk:
    return SizedDisk()


@pytest.fixture
async def node(
    metadata: FakeMetadata, disk: SizedDisk, tmp_path: Path
) -> AsyncIterator[BrokerNode]:
    node = BrokerNode(metadata, tmp_path / "node-1", config=CONFIG, files=disk)
    await node.start()
    yield node
    await node.stop()


@pytest.fixture
def worker(node: BrokerNode) -> UnreliableWorker:
    worker = UnreliableWorker(node)
    worker.may_run.clear()
    return worker


async def until_inspected(node: BrokerNode, topic: str) -> None:
    """Append to a topic, and wait until the scheduler has seen that, three times."""
    figures = node.app.sealing.backlog
    for _ in range(3):
        await write(node, topic)
        logs = [replica.log for replica in node.app.replicas.by_key.values()]
        size_bytes = sum(log.size_bytes for log in logs)
        await until(lambda size_bytes=size_bytes: figures.size_bytes == size_bytes)


async def test_different_logs_are_sealed_at_once_up_to_the_limit(node, worker):
    logs = [await write(node, "logs.a", segment_bytes="65536")]
    await until(lambda: worker.running)
    await until_inspected(node, "logs.a")
    assert worker.running == 1
    logs += [await write(node, "logs.b"), await write(node, "logs.c")]
    await until(lambda: worker.running == 2)
    await until_inspected(node, "logs.c")
    assert worker.running == 2
    worker.may_run.set()
    for log in logs:
        await until_sealed(log)
    await until(lambda: not node.app.sealing.backlog.is_behind)


async def test_rewrites_that_fit_only_separately_borrow_disk_space(node, worker, disk):
    first = await write(node, "logs.a")
    await until(lambda: worker.running)
    context = node.app.replicas.context
    disk.free_bytes = tight_below_bytes(100_000 * MIB) + 6 * first.size_bytes
    await write(node, "logs.b")
    await until(lambda: worker.running == 2)
    assert context.disk.is_lending


async def test_a_log_that_is_being_erased_does_not_block_the_others(node, disk):
    disk.free_bytes = 1000 * MIB  # which allows only one rewrite at a time
    await node.lead("logs.erased")
    erased = node.replica("logs.erased").log
    async with node.app.sealing.rewriter.turn(erased):
        await write(node, "logs.erased")
        await until(lambda: erased.segment_count == 2)
        await until_sealed(await write(node, "logs.other"))
    await until_sealed(erased)


async def test_a_growing_backlog_is_reported_with_its_partition(node, worker, monkeypatch):
    monkeypatch.setattr(backlog, "_LAG_PERIOD_MS", 100)
    figures = node.app.sealing.backlog
    async with asyncio.timeout(LIMIT_S):
        while (lag := figures.lag) is None:
            log = await write(node, "logs")
    assert (lag.busy_topic_id, lag.busy_partition) == log.key
    assert (lag.workers, lag.remedy) == (2, "raise log.seal.workers")


async def test_the_backlog_of_a_waiting_follower_is_not_its_own(metadata, monkeypatch):
    monkeypatch.setattr(scheduler, "_INTERVAL_MS_MAX", 10)
    leader, follower = (
        BrokerNode(metadata, Path("/data"), node_id=node_id, files=MemoryFiles())
        for node_id in (1, 2)
    )
    await leader.start(epoch=1)
    await follower.start(epoch=2)
    try:
        reported = []
        sealing = follower.app.sealing
        monkeypatch.setattr(
            sealing.backlog, "update", lambda logs, *_: reported.extend(logs.values())
        )
        metadata.create_topic("logs", [1], replicas=[(1, 2)])
        await leader.until_leading("logs")
        await write(leader, "logs")
        await sealing.rewriter.roll(follower.replica("logs").log)
        await until(lambda: any(log.is_due and log.awaits_leader for log in reported))
    finally:
        await follower.stop()
        await leader.stop()
