"""Replicating a log whose first records were deleted, so that it may start inside a batch."""

import asyncio
import errno
import threading
import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from millstream.record import iterate_frames, parse_header
from millstream.v1 import broker_service_pb2 as pb
from millstream_metadata.image import Trim
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.admin import offsets
from millstream_server.broker.state.followers import Followers
from millstream_server.storage.checkpoints.offset_checkpoint import OffsetCheckpoint
from millstream_server.storage.log.log import Log
from millstream_server.storage.model.errors import DiskFullError, OffsetOutOfRangeError
from millstream_server.storage.model.producers import AppendedBatch, ProducerState
from tests.fakes.broker_node import BrokerNode, batch_of, produce_request, with_config
from tests.fakes.cluster import FakeMetadata
from tests.suites import cases
from tests.waiting import until

CONFIG = with_config(in_sync_check_ms=20, in_sync_retry_ms=20, replica_lag_time_ms_max=2_000)


@pytest.fixture
async def nodes(metadata: FakeMetadata, tmp_path: Path) -> AsyncIterator[list[BrokerNode]]:
    """Nodes 1 and 2, and a topic "logs" that node 1 leads."""
    started: list[BrokerNode] = []
    for node_id in (1, 2):
        await start(started, metadata, tmp_path, node_id)
    metadata.create_topic("logs", [1], replicas=[(1, 2)])
    await started[0].until_leading("logs")
    yield started
    for node in started:
        await node.stop()


async def start(
    started: list[BrokerNode], metadata: FakeMetadata, path: Path, node_id: int, epoch: int = 0
) -> BrokerNode:
    node = BrokerNode(metadata, path / f"node-{node_id}", node_id=node_id, config=CONFIG)
    started.append(node)
    await node.start(epoch=epoch or node_id * 10)
    return node


async def produce(
    node: BrokerNode, *values: bytes, acks: pb.Acks.ValueType = pb.ACKS_ALL, **fields: int
) -> int:
    """Produce one batch and return its base offset."""
    call = node.stub.Produce()
    topic_id = node.metadata.image.topic_ids["logs"]
    await call.write(produce_request(topic_id, batch_of(*values, **fields), acks=acks))
    async with asyncio.timeout(10):
        result = (await call.read()).results[0]
    assert not result.error
    call.cancel()
    return result.base_offset


async def delete_before(node: BrokerNode, offset: int) -> None:
    deletion = pb.RecordDeletion(topic="logs", partition=0, before_offset=offset)
    response = await node.stub.DeleteRecords(pb.DeleteRecordsRequest(deletions=[deletion]))
    assert response.results[0].log_start_offset == offset


def ends(node: BrokerNode) -> tuple[int, int]:
    log = node.app.directory.logs.get((node.metadata.image.topic_ids["logs"], 0))
    return (log.start_offset, log.synced_end_offset) if log is not None else (-1, -1)


def batches(node: BrokerNode, offset: int) -> list[tuple[int, int]]:
    """Return the base offsets and checksums of the readable batches, starting at an offset."""
    log = node.replica("logs").log
    data = log.read(offset, 1 << 20, log.written_end_offset)
    headers = [parse_header(data[one.batch_start : one.end]) for one in iterate_frames(data)]
    return [(header.base_offset, header.crc) for header in headers]


async def test_a_new_replica_takes_the_rest_of_a_batch_that_is_half_deleted(
    nodes: list[BrokerNode], metadata: FakeMetadata, tmp_path: Path
) -> None:
    await produce(nodes[0], b"a", b"b", b"c")
    await produce(nodes[0], b"d")
    await delete_before(nodes[0], 2)
    late = await start(nodes, metadata, tmp_path, 3)
    metadata.change_partition("logs", 0, replicas=(1, 2, 3))
    await until(lambda: 3 in metadata.image.topic("logs").partitions[0].isr)
    await until(lambda: ends(late) == (2, 4))
    assert batches(late, 2) == batches(nodes[0], 2)
    assert [base for base, _ in batches(late, 2)] == [0, 3]


async def test_a_replica_that_was_away_takes_the_rest_of_a_batch_that_is_half_deleted(
    nodes: list[BrokerNode], metadata: FakeMetadata, tmp_path: Path
) -> None:
    await produce(nodes[0], b"a", b"b")
    await nodes[1].stop()
    metadata.change_partition("logs", 0, isr=(1,))
    await produce(nodes[0], b"c", b"d", b"e")
    await delete_before(nodes[0], 4)
    again = await start(nodes, metadata, tmp_path, 2, epoch=21)
    await until(lambda: ends(again) == (4, 5))


async def led_by_the_other(
    nodes: list[BrokerNode], metadata: FakeMetadata, path: Path, *uncommitted: bytes
) -> BrokerNode:
    """Stop node 1 with unreplicated records, one per batch. Node 2 then leads in epoch 2."""
    await produce(nodes[0], b"first")
    await nodes[1].stop()
    for value in uncommitted:
        await produce(nodes[0], value, acks=pb.ACKS_LEADER)
    await nodes[0].stop()
    metadata.change_partition("logs", 0, leader_id=2, leader_epoch=2, isr=(2,))
    leader = await start(nodes, metadata, path, 2, epoch=21)
    await leader.until_leading("logs")
    return leader


@pytest.mark.parametrize("before", [2, 3, 5])
async def test_rule_14_records_of_an_old_leader_that_end_where_others_were_deleted_go(
    nodes: list[BrokerNode], metadata: FakeMetadata, tmp_path: Path, before: int
) -> None:
    """The new log starts inside or after a batch, where the old log has no batch boundary."""
    leader = await led_by_the_other(nodes, metadata, tmp_path, b"x", b"y")
    await produce(leader, b"b", b"c", b"d", b"e")
    await delete_before(leader, before)
    again = await start(nodes, metadata, tmp_path, 1, epoch=11)
    await until(lambda: 1 in metadata.image.topic("logs").partitions[0].isr)
    await until(lambda: ends(again) == (before, 5))
    assert batches(again, before) == batches(leader, before)


async def test_rule_16_nobody_joins_with_what_an_old_leader_wrote_below_the_start(
    nodes: list[BrokerNode],
    metadata: FakeMetadata,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    leader = await led_by_the_other(nodes, metadata, tmp_path, b"phantom")
    await produce(leader, b"b")
    await produce(leader, b"c")
    await delete_before(leader, 2)

    def refuse(log: Log, offset: int) -> int:
        raise DiskFullError("injected")

    monkeypatch.setattr(Log, "delete_before", refuse)
    again = await start(nodes, metadata, tmp_path, 1, epoch=11)
    await until(lambda: 1 in metadata.image.topic("logs").partitions[0].isr)
    assert ends(again) == (2, 3)


@pytest.mark.parametrize("deleted", [0, 2])
async def test_an_empty_log_follows_the_next_leader(
    nodes: list[BrokerNode], metadata: FakeMetadata, deleted: int
) -> None:
    if deleted:
        await produce(nodes[0], b"a", b"b")
        await delete_before(nodes[0], deleted)
    await until(lambda: [ends(node) for node in nodes] == [(deleted, deleted)] * 2)
    metadata.change_partition("logs", 0, leader_id=2, leader_epoch=2, isr=(2,))
    await until(lambda: 1 in metadata.image.topic("logs").partitions[0].isr)
    await produce(nodes[1], b"c")
    await until(lambda: ends(nodes[0]) == (deleted, deleted + 1))


@pytest.mark.parametrize("in_sync", [(1, 2), (2,)])
async def test_rule_21_who_holds_all_that_was_committed_knows_its_producers_once_all_is_deleted(
    nodes: list[BrokerNode], metadata: FakeMetadata, in_sync: tuple[int, ...]
) -> None:
    """The next leader knows no epoch of the deleted records. The other replica is in the ISR or in
    the ELR."""
    first = {"producer_id": 7, "base_sequence": 0}
    assert await produce(nodes[0], b"a", b"b", **first) == 0
    await delete_before(nodes[0], 2)
    await until(lambda: [ends(node) for node in nodes] == [(2, 2)] * 2)
    elr = tuple({1, 2}.difference(in_sync))
    metadata.change_partition("logs", 0, leader_id=2, leader_epoch=2, isr=in_sync, elr=elr)
    await until(lambda: set(metadata.image.topic("logs").partitions[0].isr) == {1, 2})
    await until(lambda: nodes[1].replica("logs").state.followers.node_epoch(1) > 0)
    metadata.change_partition("logs", 0, leader_id=1, leader_epoch=3)
    await nodes[0].until_leading("logs")
    assert await produce(nodes[0], b"a", b"b", **first) == 0
    assert ends(nodes[0]) == (2, 2)


async def test_a_start_that_the_disk_refuses_is_told_to_nobody(
    nodes: list[BrokerNode], monkeypatch: pytest.MonkeyPatch
) -> None:
    for value in (b"a", b"b", b"c", b"d"):
        await produce(nodes[0], value)
    await until(lambda: nodes[1].replica("logs").state.high_watermark == 4)
    save, full = OffsetCheckpoint.save, nodes[0].replica("logs").log.directory.offsets

    def refuse(points: OffsetCheckpoint) -> None:
        if points is full:
            time.sleep(0.2)  # the partition checks its followers meanwhile
            raise OSError(errno.ENOSPC, "injected")
        save(points)

    monkeypatch.setattr(OffsetCheckpoint, "save", refuse)
    deletion = pb.RecordDeletion(topic="logs", partition=0, before_offset=3)
    response = await nodes[0].stub.DeleteRecords(pb.DeleteRecordsRequest(deletions=[deletion]))
    assert response.results[0].error
    monkeypatch.undo()
    await asyncio.sleep(0.1)
    assert [ends(node) for node in nodes] == [(0, 4), (0, 4)]


async def test_where_a_follower_deleted_more_than_its_leader_it_sends_readers_there(
    nodes: list[BrokerNode],
) -> None:
    for value in (b"a", b"b", b"c", b"d"):
        await produce(nodes[0], value)
    follower = nodes[1].replica("logs")
    await until(lambda: follower.state.high_watermark == 4)
    await asyncio.to_thread(follower.log.delete_before, 3)  # as its own retention might
    nodes[0].replica("logs").check_offset(1)
    with pytest.raises(ServiceError) as caught:
        follower.check_offset(1)
    assert caught.value.reason == "OFFSET_NOT_AVAILABLE"
    with pytest.raises(OffsetOutOfRangeError) as missed:
        follower.log.read(1, 100, 4)
    assert follower.read_error(missed.value).reason == "OFFSET_NOT_AVAILABLE"


async def test_rule_19_a_reader_of_records_that_the_log_has_lost_is_told_where_they_part(
    nodes: list[BrokerNode], metadata: FakeMetadata, tmp_path: Path
) -> None:
    leader = await led_by_the_other(nodes, metadata, tmp_path, b"x", b"y")
    await produce(leader, b"b")
    await delete_before(leader, 2)
    await produce(leader, b"c")
    replica = leader.replica("logs")
    # The reader has read "x" and "y" of epoch 1 and continues after them, or it has read only the
    # first record.
    assert [replica.truncated_offset(1, offset) for offset in (3, 2, 1)] == [2, None, None]


async def test_no_replica_that_may_lead_has_the_records_when_the_deletion_is_answered(
    nodes: list[BrokerNode], monkeypatch: pytest.MonkeyPatch
) -> None:
    for value in (b"a", b"b", b"c"):
        await produce(nodes[0], value)
    delete, held = Log.delete_before, threading.Event()
    follower = nodes[1].replica("logs").log

    def slow(log: Log, offset: int) -> int:
        if log is follower:
            held.wait(5)
        return delete(log, offset)

    monkeypatch.setattr(Log, "delete_before", slow)
    deleting = asyncio.create_task(delete_before(nodes[0], 2))
    await until(lambda: ends(nodes[0]) == (2, 3))
    await asyncio.sleep(0.05)
    assert not deleting.done()
    held.set()
    await deleting
    assert ends(nodes[1]) == (2, 3)


async def test_a_deletion_says_which_replica_still_has_the_records(
    nodes: list[BrokerNode], monkeypatch: pytest.MonkeyPatch
) -> None:
    await produce(nodes[0], b"a")
    delete, follower = Log.delete_before, nodes[1].replica("logs").log

    def refuse(log: Log, offset: int) -> int:
        if log is follower:
            raise DiskFullError("injected")
        return delete(log, offset)

    monkeypatch.setattr(Log, "delete_before", refuse)
    monkeypatch.setattr(offsets, "_DELETION_WAIT_MS", 100)
    deletion = pb.RecordDeletion(topic="logs", partition=0, before_offset=1)
    response = await nodes[0].stub.DeleteRecords(pb.DeleteRecordsRequest(deletions=[deletion]))
    result = response.results[0]
    assert (Reason.of_number(result.error), "nodes [2]" in result.message) == ("TIMED_OUT", True)


async def test_rule_22_a_copy_that_begins_after_the_deletion_knows_the_producers(
    nodes: list[BrokerNode], metadata: FakeMetadata, tmp_path: Path
) -> None:
    first = {"producer_id": 7, "base_sequence": 0}
    assert await produce(nodes[0], b"a", b"b", **first) == 0
    await delete_before(nodes[0], 2)
    late = await start(nodes, metadata, tmp_path, 3)
    metadata.change_partition("logs", 0, replicas=(1, 2, 3))
    await until(lambda: 3 in metadata.image.topic("logs").partitions[0].isr)
    await produce(nodes[0], b"c")
    await until(lambda: ends(late) == (2, 3))
    known = nodes[0].replica("logs").log.producers.get(7)
    assert known is not None
    assert late.replica("logs").log.producers.get(7) == known
    # After a restart, the producer's state is recovered from the replica's own log.
    await late.stop()
    again = await start(nodes, metadata, tmp_path, 3, epoch=31)
    await until(lambda: ends(again) == (2, 3))
    topic_id = metadata.image.topic_ids["logs"]
    assert again.app.directory.logs[topic_id, 0].producers.get(7) == known


async def deleted(node: BrokerNode, offset: int) -> str:
    """Return the reason why a deletion failed, or an empty string if it succeeded."""
    deletion = pb.RecordDeletion(topic="logs", partition=0, before_offset=offset)
    response = await node.stub.DeleteRecords(pb.DeleteRecordsRequest(deletions=[deletion]))
    error = response.results[0].error
    return Reason.of_number(error) if error else ""


async def three_everywhere(nodes: list[BrokerNode]) -> None:
    for value in (b"a", b"b", b"c"):
        await produce(nodes[0], value)
    await until(lambda: nodes[1].replica("logs").state.high_watermark == 3)


@pytest.mark.full
@pytest.mark.parametrize("is_new", cases([False, True], default=[True]))
async def test_what_many_producers_had_sent_does_not_stop_replication(
    nodes: list[BrokerNode], metadata: FakeMetadata, is_new: bool
) -> None:
    count = 60
    replicas = [(1,) if is_new else (1, 2)] * count
    topic_id = metadata.create_topic("many", [1] * count, replicas=replicas)
    led = [(topic_id, number) for number in range(count)]
    by_key = nodes[0].app.replicas.by_key
    await until(lambda: all(key in by_key and by_key[key].state.leading for key in led))
    call = nodes[0].stub.Produce()

    async def produce_everywhere() -> None:
        request, answered = pb.ProduceRequest(acks=pb.ACKS_ALL), 0
        for number in range(count):
            one = produce_request(topic_id, batch_of(b"a"), partition=number)
            request.partitions.extend(one.partitions)
        await call.write(request)
        while answered < count:
            answered += len((await call.read()).results)

    await produce_everywhere()
    deletions_ = [pb.RecordDeletion(topic="many", partition=number) for number in range(count)]
    await nodes[0].stub.DeleteRecords(pb.DeleteRecordsRequest(deletions=deletions_))
    five = ProducerState(0, tuple(AppendedBatch(one, one, 0, 0, 1000) for one in range(5)))
    for node in nodes[: 1 if is_new else 2]:
        for number in range(count):
            for producer_id in range(1, 2001):  # each producer has sent five batches
                node.replica("many", number).log.producers.put(producer_id, five)
    await produce_everywhere()
    if is_new:
        for number in range(count):
            metadata.change_partition("many", number, replicas=(1, 2))
    copies = nodes[1].app.directory.logs
    await until(lambda: all(key in copies and copies[key].end_offset == 2 for key in led))
    call.cancel()


async def test_a_follower_that_lacks_nothing_does_not_begin_its_log_anew(
    nodes: list[BrokerNode], monkeypatch: pytest.MonkeyPatch
) -> None:
    for number in range(5):
        await produce(nodes[0], b"a", producer_id=7, base_sequence=number)
    await delete_before(nodes[0], 5)
    await until(lambda: [ends(node) for node in nodes] == [(5, 5)] * 2)
    restarts = []
    restart = Log.restart
    monkeypatch.setattr(Log, "restart", lambda *args: (restarts.append(1), restart(*args))[1])
    await produce(nodes[0], b"b", producer_id=7, base_sequence=5)
    assert not restarts


async def test_a_new_leader_does_not_answer_for_replicas_that_it_has_not_heard_of(
    nodes: list[BrokerNode],
    metadata: FakeMetadata,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(offsets, "_DELETION_WAIT_MS", 200)
    await three_everywhere(nodes)
    await nodes[0].stop()  # it stays in the ISR
    metadata.change_partition("logs", 0, leader_id=2, leader_epoch=2)
    await nodes[1].until_leading("logs")
    answer = await deleted(nodes[1], 2)
    assert 1 in metadata.image.topic("logs").partitions[0].isr
    await nodes[1].stop()
    metadata.change_partition("logs", 0, leader_id=1, leader_epoch=3)
    again = await start(nodes, metadata, tmp_path, 1, epoch=11)
    await again.until_leading("logs")
    assert answer or ends(again)[0] == 2


async def test_a_leader_that_is_replaced_while_it_deletes_does_not_say_that_it_is_done(
    nodes: list[BrokerNode], metadata: FakeMetadata, monkeypatch: pytest.MonkeyPatch
) -> None:
    await three_everywhere(nodes)
    delete, held, old = Log.delete_before, threading.Event(), nodes[0].replica("logs")

    def slow(log: Log, offset: int) -> int:
        if log is old.log:
            held.wait(5)
        return delete(log, offset)

    monkeypatch.setattr(Log, "delete_before", slow)
    deleting = asyncio.create_task(deleted(nodes[0], 2))
    await asyncio.sleep(0.1)
    metadata.change_partition("logs", 0, leader_id=2, leader_epoch=2)
    await nodes[1].until_leading("logs")
    await until(lambda: not old.state.leading)
    held.set()
    assert await deleting or ends(nodes[1])[0] == 2


async def test_a_follower_that_deleted_more_by_its_own_clock_holds_nothing_up(
    nodes: list[BrokerNode], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(offsets, "_DELETION_WAIT_MS", 500)
    await three_everywhere(nodes)
    await asyncio.to_thread(nodes[1].replica("logs").log.delete_before, 2)
    assert await deleted(nodes[0], 2) == ""


async def test_a_follower_deletes_once_it_has_room_again(
    nodes: list[BrokerNode], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(offsets, "_DELETION_WAIT_MS", 1000)
    await three_everywhere(nodes)
    delete, follower, refused = Log.delete_before, nodes[1].replica("logs").log, []

    def refuse(log: Log, offset: int) -> int:
        if log is follower and not refused:
            refused.append(offset)
            raise DiskFullError("injected")
        return delete(log, offset)

    monkeypatch.setattr(Log, "delete_before", refuse)
    await deleted(nodes[0], 2)
    assert refused
    assert await deleted(nodes[0], 2) == ""


async def test_partitions_are_waited_for_together(
    nodes: list[BrokerNode], monkeypatch: pytest.MonkeyPatch
) -> None:
    await three_everywhere(nodes)
    waiting = asyncio.Barrier(10)

    async def wait(*_: object) -> None:
        await waiting.wait()  # returns once all ten are here

    monkeypatch.setattr(offsets, "until_deleted", wait)
    one = pb.RecordDeletion(topic="logs", partition=0, before_offset=2)
    async with asyncio.timeout(10):
        await nodes[0].stub.DeleteRecords(pb.DeleteRecordsRequest(deletions=[one] * 10))


async def test_rule_22_a_copy_of_a_log_without_records_knows_the_producers(
    nodes: list[BrokerNode], metadata: FakeMetadata, tmp_path: Path
) -> None:
    first = {"producer_id": 7, "base_sequence": 0}
    assert await produce(nodes[0], b"a", b"b", **first) == 0
    await delete_before(nodes[0], 2)
    late = await start(nodes, metadata, tmp_path, 3)
    metadata.change_partition("logs", 0, replicas=(1, 2, 3))
    await until(lambda: 3 in metadata.image.topic("logs").partitions[0].isr)
    await until(lambda: late.replica("logs").log.producers.get(7) is not None)
    metadata.change_partition("logs", 0, leader_id=3, leader_epoch=2)
    await late.until_leading("logs")
    assert await produce(late, b"a", b"b", **first) == 0  # a retry after a lost response


def test_a_follower_that_runs_the_last_release_again_holds_nothing_up() -> None:
    followers = Followers()
    followers.report(2, 7, 0, 5, 5, 5, 0)
    followers.begins_at(2, 0)
    followers.report(2, 8, 0, 5, 5, 5, 0)  # a new registration, with no log start offset yet
    assert followers.still_have([2], 3) == []


async def test_a_follower_serves_no_reader_until_it_has_applied_a_stored_trim(
    nodes: list[BrokerNode], metadata: FakeMetadata
) -> None:
    for value in (b"a", b"b"):
        await produce(nodes[0], value)
    follower = nodes[1].replica("logs")
    state = metadata.image.partition(*follower.log.key)
    follower.state.follow(replace(state, trims=(Trim(state.leader_epoch, 1),)))
    with pytest.raises(ServiceError, match="NOT_LEADER"):
        follower.check_fetchable(None)
    deletion = pb.RecordDeletion(topic="logs", partition=0, before_offset=1)
    await nodes[0].stub.DeleteRecords(pb.DeleteRecordsRequest(deletions=[deletion]))
    follower.check_fetchable(None)
