"""A broker that compacts its logs, and those who read them."""

from collections.abc import AsyncIterator
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from millstream.record import decode_records, iterate_frames, parse_header
from millstream_server.backup.broker.cuts import captured_log
from millstream_server.broker.maintenance import compaction
from millstream_server.broker.replicas.writer_jobs import run_on_writer
from millstream_server.broker.resources.runs import from_within, measure
from tests.fakes.broker_node import BrokerNode, produce_request, with_config
from tests.fakes.cluster import FakeMetadata
from tests.fakes.compacting import keyed_batch, rows_of
from tests.fakes.scripted_follower import ScriptedFollower
from tests.waiting import until

CONFIG = with_config(compaction_interval_ms=20, upkeep_interval_ms=20)
COMPACTED = {
    "cleanup_policy": "compact",
    "segment_bytes": "65536",
    "delete_retention_ms": "0",
}


@pytest.fixture
async def node(metadata: FakeMetadata, tmp_path: Path) -> AsyncIterator[BrokerNode]:
    node = BrokerNode(metadata, tmp_path / "node-1", config=CONFIG)
    await node.start()
    yield node
    await node.stop()


async def fill(node: BrokerNode, topic_id: bytes, count: int) -> None:
    call = node.stub.Produce()
    for number in range(count):
        batch = keyed_batch([(b"%d" % (number % 3), b"%d " % number + b"x" * 5000)])
        await call.write(produce_request(topic_id, batch.data, correlation_id=number + 1))
        answer = await call.read()
        assert not answer.results[0].error, answer
    call.cancel()


async def test_old_values_go_and_the_newest_stay(node: BrokerNode) -> None:
    topic_id = await node.lead("state", **COMPACTED)
    await fill(node, topic_id, 60)
    log = node.replica("state").log
    await until(lambda: log.size_bytes < 100_000)
    rows = rows_of(log)
    assert {key: value and value.split()[0] for _, key, value in rows} == {
        b"0": b"57",
        b"1": b"58",
        b"2": b"59",
    }
    assert node.scrape("millstream_log_compacted_bytes_total") > 200_000


async def test_a_backup_waits_for_the_writer_only_during_a_swap(node, monkeypatch) -> None:
    waited = {}

    async def back_up_and_write(writer, log, job):
        wait = AsyncMock()
        monkeypatch.setattr(captured_log, "run_on_writer", wait)
        cut = captured_log.CapturedLog(node.app.replicas, node.replica("state"), 0, is_final=True)
        await cut.aborted(0, 1)
        cut.release()
        waited[job.func.__name__] = wait.called
        return await run_on_writer(writer, log, job)

    monkeypatch.setattr(compaction, "run_on_writer", back_up_and_write)
    await fill(node, await node.lead("state", **COMPACTED), 60)
    await until(lambda: len(waited) == 2)
    assert waited == {"replace_segments": True, "note_compacted": False}


async def test_a_follower_whose_end_is_within_a_new_batch_gets_the_rest(node: BrokerNode) -> None:
    topic_id = node.metadata.create_topic("state", [1], _names(COMPACTED), replicas=[(1, 2)])
    node.metadata.change_partition("state", 0, min_isr=1, isr=(1,))
    await node.until_leading("state")
    await fill(node, topic_id, 60)
    log = node.replica("state").log
    await until(lambda: log.size_bytes < 100_000)
    whole = measure(log.read(5, 1, 60), 5)
    assert whole.first_offset == 0 < 5 < whole.next_offset
    rest = from_within(whole, 5)
    assert (rest.first_offset, rest.next_offset) == (5, whole.next_offset)
    node.metadata.register(2, 1, epoch=20)
    async with ScriptedFollower(node.channel, follower_id=2, epoch=20) as copying:
        await copying.begin(topic_id, 5, last_epoch=1)
        push = await copying.next(news=False)
        assert push.previous_offset == 5
        frame = next(iterate_frames(push.frames))
        header = parse_header(push.frames, frame.batch_start, frame.end)
        assert (header.base_offset, header.next_offset) == (5, whole.next_offset)
        payload = push.frames[frame.batch_start + header.payload_start : frame.end]
        assert decode_records(payload, header.record_count) is not None


def _names(configs: dict[str, str]) -> dict[str, str]:
    return {key.replace("_", "."): value for key, value in configs.items()}
