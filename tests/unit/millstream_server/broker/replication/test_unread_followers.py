"""A follower from which no client reads gets the high watermark with the next records, or late.

Both brokers are real. A delay of an hour shows that a message does not depend on that timer.
"""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from millstream.v1 import broker_service_pb2 as pb
from millstream_server.broker.replication.session_pushes import FollowerCursor
from tests.fakes.broker_node import BrokerNode, batch_of, produce_request, with_config
from tests.fakes.cluster import FakeMetadata
from tests.waiting import until

HOUR_MS = 3_600_000


class Pair:
    """The leader and the follower of the topic "logs"."""

    def __init__(self, nodes: list[BrokerNode], topic_id: bytes) -> None:
        self.leader, self.follower = nodes[:2]
        self.topic_id = topic_id

    async def produce(self, leader: BrokerNode | None = None) -> None:
        call = (leader or self.leader).stub.Produce()
        await call.write(produce_request(self.topic_id, batch_of(b"value")))
        assert not (await call.read()).results[0].error
        call.cancel()

    async def fetch_from_follower(self) -> Any:
        call = self.follower.stub.Fetch()
        position = pb.FetchPosition(topic_id=self.topic_id)
        await call.write(pb.FetchRequest(positions=[position], credit_bytes=1 << 20))
        return call

    @property
    def follower_watermark(self) -> int:
        return self.follower.replica("logs").state.high_watermark


async def receive_offset(call: Any, offset: int) -> None:
    while True:
        for entry in (await call.read()).partitions:
            assert not entry.error, entry
            if offset in [batch.base_offset for batch in entry.batches]:
                return


@pytest.fixture
def delay_ms() -> int:
    return HOUR_MS


@pytest.fixture
async def nodes(
    metadata: FakeMetadata, tmp_path: Path, delay_ms: int
) -> AsyncIterator[list[BrokerNode]]:
    config = with_config(unread_watermark_push_ms=delay_ms)
    started = [
        BrokerNode(metadata, tmp_path / str(number), node_id=number, config=config)
        for number in (1, 2, 3)
    ]
    for node in started:
        await node.start(epoch=node.node_id * 10)
    yield started
    for node in started:
        await node.stop()


@pytest.fixture(params=["fsync", "page_cache"])
async def pair(
    metadata: FakeMetadata, nodes: list[BrokerNode], request: pytest.FixtureRequest
) -> Pair:
    """A pair whose first record has been acknowledged."""
    configs = {"flush.mode": request.param}
    pair = Pair(nodes, metadata.create_topic("logs", [1], configs, replicas=[(1, 2, 3)]))
    await pair.leader.until_leading("logs")
    # A new round sends its first offsets promptly, so wait until that timer has elapsed.
    sessions = pair.leader.app._leader.sessions
    await until(lambda: len(pair.leader.replica("logs")._followers) == 2)
    await until(lambda: not any(one._pushes.progress._stale for one in sessions.values()))
    await pair.produce()
    return pair


async def test_an_unread_follower_gets_the_high_watermark_only_with_the_next_records(
    pair: Pair, monkeypatch: pytest.MonkeyPatch
) -> None:
    separate, progress = [], FollowerCursor.progress
    monkeypatch.setattr(
        FollowerCursor, "progress", lambda cursor: separate.append(cursor) or progress(cursor)
    )
    for offset in range(1, 20):
        await pair.produce()
        assert pair.follower_watermark == offset
    assert separate == []


@pytest.mark.parametrize("delay_ms", [20])
async def test_an_unread_follower_gets_the_high_watermark_after_the_records_stop(
    pair: Pair,
) -> None:
    for _ in range(4):
        await pair.produce()
    await until(lambda: pair.follower_watermark == 5)


async def test_a_follower_gets_each_high_watermark_promptly_once_a_client_reads_from_it(
    pair: Pair,
) -> None:
    assert pair.follower_watermark == 0
    call = await pair.fetch_from_follower()
    await receive_offset(call, 0)
    await pair.produce()
    await receive_offset(call, 1)
    call.cancel()


async def test_a_follower_that_has_a_reader_stays_prompt_under_a_new_leader(
    pair: Pair, nodes: list[BrokerNode], metadata: FakeMetadata
) -> None:
    call = await pair.fetch_from_follower()
    await receive_offset(call, 0)
    epoch = pair.leader.replica("logs").state.leader_epoch + 1
    metadata.change_partition("logs", 0, leader_id=3, leader_epoch=epoch)
    await nodes[2].until_leading("logs")
    for offset in range(1, 5):
        await pair.produce(nodes[2])
        await receive_offset(call, offset)
    call.cancel()


async def test_an_unread_follower_deletes_records_promptly(pair: Pair) -> None:
    deletion = pb.RecordDeletion(topic="logs", before_offset=1)
    await pair.leader.stub.DeleteRecords(pb.DeleteRecordsRequest(deletions=[deletion]))
    await until(lambda: pair.follower.replica("logs").log.start_offset == 1)
