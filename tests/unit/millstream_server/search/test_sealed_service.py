"""`Search` on a broker whose segments are sealed, merged, trimmed and damaged."""

import os
from pathlib import Path

import pytest
from msgspec.structs import replace

from millstream.v1 import broker_service_pb2 as broker_pb
from millstream_metadata.metadata_version import LATEST_VERSION
from millstream_server.broker.replicas.writer_jobs import run_on_writer
from millstream_server.search.gather import leaders
from millstream_server.search.tasks import run_task
from millstream_server.search.workers import Workers
from tests.fakes.broker_node import with_config
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.storage import make_batch
from tests.sealing import until_sealed
from tests.unit.millstream_server.search.test_service import lines, publish, search, values_of
from tests.waiting import LIMIT_S, until

pytestmark = pytest.mark.slow

SETTINGS = {"seal_ms": 40, "upkeep_interval_ms": 10, "search_failover_ms": 100}
VALUES = [b"level=info request number %d" % number for number in range(20)]


class Worker:
    """Scans in this process. It awaits ``interruptions`` before it opens a file."""

    def __init__(self):
        self.tasks, self.interruptions = [], []

    async def run(self, task):
        self.tasks.append(task)
        while self.interruptions:
            await self.interruptions.pop()()
        return run_task(task)


@pytest.fixture
def worker(monkeypatch):
    monkeypatch.setattr(Workers, "run", (fake := Worker()).run)
    return fake


@pytest.fixture
def start(start_broker, metadata, worker):
    async def with_sealed_lines(**settings):
        metadata.change(replace(metadata.image, metadata_version=LATEST_VERSION))
        node = await start_broker(config=with_config(**SETTINGS, **settings))
        await node.lead("logs", seal_enable="true", retention_ms="-1")
        await add_segment(node)
        return node

    return with_sealed_lines


async def add_segment(node, time_ms=NOW_MS):
    await publish(node, lines(*VALUES, time_ms=time_ms))
    await until_sealed(node.replica("logs").log)


def segments(node):
    return node.replica("logs").log.segments.all[:-1]


async def until_removed(segment):
    await until(lambda: not os.path.exists(segment.parquet_path))


async def test_a_merge_during_a_scan_causes_neither_a_failure_nor_a_pause(
    start, worker, monkeypatch
):
    monkeypatch.setattr(leaders, "_RETRY_S", 2 * LIMIT_S)
    node = await start()
    [segment] = segments(node)

    async def merge():
        while segment in segments(node):
            await add_segment(node)
        await until_removed(segment)

    worker.interruptions.append(merge)
    hits, last = await search(node, query="request")
    assert (values_of(hits), last.progress.failures) == (VALUES, [])
    assert len(worker.tasks) > 1


@pytest.mark.parametrize("deleted", [5, len(VALUES)])
async def test_a_trim_during_a_scan_loses_only_the_deleted_records(start, worker, deleted):
    node = await start()
    [segment] = segments(node)

    async def trim():
        deletion = {"topic": "logs", "before_offset": deleted}
        await node.stub.DeleteRecords(broker_pb.DeleteRecordsRequest(deletions=[deletion]))
        await until_removed(segment)

    worker.interruptions.append(trim)
    hits, last = await search(node)
    assert values_of(hits) == VALUES[deleted:]
    assert f"offsets 0 to {deleted - 1} were deleted" in last.progress.failures[0].message
    assert node.replica("logs").log.failure is None


async def test_truncated_rows_are_not_found_while_they_await_a_rewrite(start, monkeypatch):
    node = await start()
    log = node.replica("logs").log
    for _ in range(3):
        await add_segment(node)
    await until(lambda: len(segments(node)) == 1)
    monkeypatch.setattr(log.sealer, "plan", lambda *_: None)
    await run_on_writer(node.app.writer, log, lambda: log.truncate_to(len(VALUES)))
    # Restore the log end offset without the leader, which expects no truncation.
    newer = [b"another request"] * (3 * len(VALUES))
    staged = log.stage([make_batch(newer, timestamp_ms=NOW_MS + 100)], log.epochs.latest, NOW_MS)
    node.app.writer.submit(log, staged, lambda *_: None)
    await until(lambda: not log.in_flight)
    hits, _ = await search(node, query="request")
    assert segments(node)[0].is_truncated
    assert values_of(hits) == VALUES + newer


def zero_the_start(path):
    path.write_bytes(bytes(1000) + path.read_bytes()[1000:])


every_damage = pytest.mark.parametrize("damage", [zero_the_start, Path.unlink])


@every_damage
async def test_a_corrupt_parquet_file_is_reported_and_takes_its_log_offline(start, damage):
    node = await start()
    log = node.replica("logs").log
    damage(Path(segments(node)[0].parquet_path))
    hits, last = await search(node, query="request")
    assert (hits, len(last.progress.failures)) == ([], 1)
    assert log.failure is not None


@every_damage
async def test_a_search_finds_its_hits_despite_a_corrupt_index_and_has_it_rebuilt(
    start, worker, damage
):
    node = await start()
    [segment] = segments(node)
    damage(Path(segment.search_index_path))
    for _ in range(2):
        hits, last = await search(node, query='"number 7"')
        assert (values_of(hits), last.progress.failures) == ([VALUES[7]], [])
        await until_removed(segment)
    assert not run_task(worker.tasks[-1]).needs_refresh


async def test_the_broker_skips_and_orders_sealed_segments_by_their_times(start, worker):
    node = await start(seal_file_bytes=100)
    for second in range(1, 12):
        await add_segment(node, NOW_MS - 1000 * second)
    await until(lambda: all(segment.periods_ms for segment in segments(node)))
    hits, _ = await search(node, since=str(NOW_MS - 5000), until=str(NOW_MS - 4000))
    assert (values_of(hits), len(worker.tasks)) == (VALUES, 1)
    [oldest], _ = await search(node, limit=1)
    assert oldest.record.timestamp_ms == NOW_MS - 11_000
    assert len(worker.tasks) <= 5
