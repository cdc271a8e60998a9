"""A broker seals and merges its logs in the background."""

from collections.abc import AsyncIterator
from pathlib import Path
from random import Random

import pytest

from millstream_server.runtime.system.production import SystemFiles
from millstream_server.sealing.broker import scheduler
from millstream_server.storage.log.log import Log
from millstream_server.storage.sealed.jobs import Job, RewriteJob, SealedSource
from tests.fakes.broker_node import BrokerNode, batch_of, produce_request, with_config
from tests.fakes.cluster import FakeMetadata
from tests.fakes.sealing_worker import UnreliableWorker
from tests.sealing import until_sealed
from tests.waiting import until

pytestmark = pytest.mark.slow

MIB = 1024 * 1024
CONFIG = with_config(seal_ms=40, upkeep_interval_ms=10)
LINES = [b"level=info request %d was served without any delay" % number for number in range(1000)]


class SizedDisk(SystemFiles):
    free_bytes = 50_000 * MIB

    def disk_usage(self, path: str) -> tuple[int, int]:
        return 100_000 * MIB, self.free_bytes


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


async def write(node: BrokerNode, topic: str, lines: list[bytes] = LINES, **configs: str) -> Log:
    topic_id = node.metadata.image.topic_ids.get(topic) or await node.lead(topic, **configs)
    call = node.stub.Produce()
    await call.write(produce_request(topic_id, batch_of(*lines)))
    assert not (await call.read()).results[0].error
    call.cancel()
    return node.replica(topic).log


def stuck_reason(node: BrokerNode) -> str:
    return node.app.replicas.context.sealing.backlog.stuck_reason


def is_merge(job: Job) -> bool:
    return isinstance(job, RewriteJob) and isinstance(job.sources[0], SealedSource)


async def test_log_topics_and_topics_with_the_setting_are_sealed(node: BrokerNode) -> None:
    plain = [
        await write(node, "orders"),
        await write(node, "logs.off", seal_enable="false"),
        await write(node, "logs.state", cleanup_policy="compact"),
    ]
    await until_sealed(await write(node, "logs"))
    await until_sealed(await write(node, "events", seal_enable="true"))
    assert [log.segment_count for log in plain] == [1, 1, 1]
    on_disk = node.scrape("millstream_sealed_disk_bytes")
    assert 0 < on_disk < node.scrape("millstream_sealed_record_bytes")
    await until(lambda: node.scrape("millstream_seal_backlog_bytes") == 0)


async def test_idle_logs_take_turns_in_being_checked(
    node: BrokerNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(scheduler, "_CHECKED_PER_PASS", 2)
    for _ in range(2):
        for log in [await write(node, f"logs.{number}") for number in range(5)]:
            await until_sealed(log)


async def test_a_hanging_worker_delays_neither_producers_nor_the_shutdown(node: BrokerNode) -> None:
    worker = UnreliableWorker(node)
    worker.may_run.clear()
    log = await write(node, "logs")
    await until(lambda: worker.running)
    await write(node, "logs")
    await until(lambda: node.scrape("millstream_seal_backlog_bytes") == log.size_bytes)
    assert node.scrape("millstream_seal_backlog_age_seconds") > 0
    await node.stop()
    assert not worker.running


async def test_a_restart_removes_the_files_of_an_interrupted_job(node: BrokerNode) -> None:
    await until_sealed(log := await write(node, "logs"))
    await node.stop()
    files, path = SystemFiles(), f"{log.path}/sealing-0123456789ab.parquet.tmp"
    files.open(path, create=True).close()
    again = BrokerNode(node.metadata, Path(node.app.path), config=CONFIG)
    await again.start(epoch=2)
    await again.stop()
    assert not files.exists(path)


async def test_a_log_whose_jobs_fail_is_reported_and_blocks_no_other(node: BrokerNode) -> None:
    worker = UnreliableWorker(node)
    topic_id = await node.lead("logs.bad")
    worker.dies = lambda job: topic_id.hex() in repr(job)
    bad = await write(node, "logs.bad")
    assert "exited with code -9" in await until(lambda: stuck_reason(node))
    await until_sealed(await write(node, "logs.good"))
    assert node.scrape("millstream_seal_stuck") == 1
    assert node.scrape("millstream_seal_failures_total") >= 3
    worker.dies = lambda job: False
    await until_sealed(bad)
    await until(lambda: not stuck_reason(node))
    assert not [name for name in SystemFiles().list_directory(bad.path) if name.endswith(".tmp")]


async def test_sealing_continues_while_merges_fail(node: BrokerNode) -> None:
    worker = UnreliableWorker(node)
    worker.dies = is_merge
    for _ in range(6):
        await until_sealed(log := await write(node, "logs"))
    assert "merge" in await until(lambda: stuck_reason(node))
    assert log.segment_count == 7
    worker.dies = lambda job: False
    await until(lambda: node.scrape("millstream_seal_rewritten_bytes_total", kind="merge"))
    assert log.segment_count == 2


async def test_the_space_that_a_job_borrows_rejects_no_append(
    node: BrokerNode, disk: SizedDisk
) -> None:
    worker = UnreliableWorker(node)
    worker.may_run.clear()
    disk.free_bytes = 80 * MIB
    await write(node, "logs")
    await until(lambda: worker.running)
    disk.free_bytes = 40 * MIB
    context = node.app.replicas.context
    await context.disk.read_usage(context.reads)
    await write(node, "quiet")


async def test_a_log_that_would_grow_is_sealed_only_once_there_is_space(
    node: BrokerNode, disk: SizedDisk
) -> None:
    disk.free_bytes = 80 * MIB
    log = await write(node, "logs", [Random(1).randbytes(50_000)])
    assert "would grow" in await until(lambda: stuck_reason(node))
    assert not log.sealer.has_sealed
    await until_sealed(await write(node, "logs.compressible"))
    disk.free_bytes = 200 * MIB
    await until_sealed(log)
    await until(lambda: not stuck_reason(node))


async def test_a_quiet_topic_is_not_blamed_for_a_nearly_full_disk(
    node: BrokerNode, disk: SizedDisk
) -> None:
    disk.free_bytes = 64 * MIB + 1000
    await until(lambda: node.app.replicas.context.disk.is_short)
    for _ in range(3):
        await write(node, "quiet")


async def test_sealing_may_use_only_half_of_the_reserve(node: BrokerNode, disk: SizedDisk) -> None:
    worker = UnreliableWorker(node)
    worker.may_run.clear()
    log = await write(node, "logs")
    await until(lambda: worker.running)
    disk.free_bytes = 31 * MIB
    await until(lambda: not worker.running)
    worker.may_run.set()
    assert "free disk space" in await until(lambda: stuck_reason(node))
    assert not log.sealer.has_sealed
    disk.free_bytes = 40 * MIB
    await until_sealed(log)
    assert node.app.rejection_reason()
