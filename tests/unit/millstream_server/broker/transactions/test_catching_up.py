"""A replica that catches up, is repaired or is restored has the same transactions as before."""

import shutil

import pytest
from msgspec.structs import replace

from millstream.v1 import broker_service_pb2 as pb
from millstream_server.storage.model.errors import LogDamagedError
from millstream_server.storage.model.markers import is_marker
from tests.fakes.broker_node import BrokerNode, produce_request, with_config
from tests.fakes.compacting import keyed_batch
from tests.fakes.older_leaders import send_no_horizon
from tests.fakes.scripted_joins import PRODUCER_ID, in_transaction, produce, write_marker
from tests.fakes.transactional_logs import batches_of, committed_rows, transactional
from tests.waiting import until

COMPACTED = {"cleanup.policy": "compact", "segment.bytes": "65536", "delete.retention.ms": "0"}


async def caught_up(start_broker, metadata, leader):
    """Start broker 2 as a replica outside the ISR, and return it once it has all records."""
    metadata.change_partition("logs", 0, replicas=(1, 2))
    follower = await start_broker(2)
    key, end = (metadata.image.topic_ids["logs"], 0), leader.replica("logs").log.end_offset
    replicas = follower.app.replicas.by_key  # It has no entry while a stale log is replaced.
    await until(lambda: key in replicas and replicas[key].state.high_watermark == end)
    return follower


@pytest.fixture(params=["this release", "0.6.0"])
def leader_release(request, monkeypatch):
    if request.param == "0.6.0":
        send_no_horizon(monkeypatch)


@pytest.mark.parametrize("start_offset", [1, 2], ids=["partly deleted", "wholly deleted"])
async def test_a_new_follower_learns_of_an_open_transaction_whose_start_was_deleted(
    start_broker, metadata, joins, start_offset
):
    leader = await start_broker(1)
    topic_id = await leader.lead("logs")
    await produce(leader, in_transaction(topic_id), in_transaction(topic_id, 1))
    deletion = pb.RecordDeletion(topic="logs", before_offset=start_offset)
    await leader.stub.DeleteRecords(pb.DeleteRecordsRequest(deletions=[deletion]))
    await produce(leader, produce_request(topic_id, keyed_batch([(b"key", b"plain")]).data))
    follower = await caught_up(start_broker, metadata, leader)
    replica = follower.replica("logs")
    assert replica.last_stable_offset == start_offset
    metadata.change_partition("logs", 0, leader_id=2, leader_epoch=9, isr=(1, 2))
    await follower.until_leading("logs")
    assert await write_marker(follower, topic_id, 1) is None
    assert replica.log.aborted_between(start_offset, 4) == [(PRODUCER_ID, 0, 3)]
    assert committed_rows(replica.log) == [(2, b"key", b"plain")]


@pytest.mark.usefixtures("leader_release")
@pytest.mark.parametrize("overlaps", [False, True], ids=["alone", "overlapping"])
@pytest.mark.parametrize("committed", [True, False], ids=["committed", "aborted"])
async def test_a_follower_needs_no_marker_that_the_leader_has_removed(
    start_broker, metadata, committed, overlaps
):
    leader = await start_broker(1, config=with_config(compaction_interval_ms=20))
    follower = await start_broker(2)
    topic_id = metadata.create_topic("logs", [1], COMPACTED, replicas=[(1, 2)])
    await leader.until_leading("logs")

    async def write(producer_id):
        batch = transactional([(b"%d" % producer_id, b"value")], producer_id)
        request = produce_request(topic_id, batch.data)
        request.transactional_id = "orders"
        await produce(leader, request)

    async def end(producer_id, number, *, committed):
        assert not await write_marker(
            leader, topic_id, number, committed=committed, producer_id=producer_id
        )

    await write(8)
    if overlaps:
        await write(7)
    await end(8, 1, committed=committed)
    if not overlaps:
        await write(7)
    await follower.stop()
    metadata.change_partition("logs", 0, replicas=(1,), isr=(1,))
    await end(7, 1, committed=committed)
    for producer_id in (7, 8):  # A follower must not apply these to the first transactions.
        await end(producer_id, 2, committed=not committed)
    for _ in range(2):
        await produce(leader, produce_request(topic_id, keyed_batch([(None, bytes(65536))]).data))
    log = leader.replica("logs").log
    await until(lambda: sum(is_marker(header) for header, _ in batches_of(log)) == 2)

    follower = await caught_up(start_broker, metadata, leader)
    rows = committed_rows(follower.replica("logs").log)
    assert [key for _, key, _ in rows] == [b"8", b"7"] * committed + [None] * 2
    assert rows == committed_rows(log)


@pytest.mark.parametrize("start_offset", [1, 2], ids=["partly deleted", "wholly deleted"])
@pytest.mark.usefixtures("leader_release")
async def test_a_follower_forgets_a_deleted_transaction_whose_marker_the_leader_has_removed(
    start_broker, metadata, start_offset
):
    leader = await start_broker(1, config=with_config(compaction_interval_ms=20))
    follower = await start_broker(2)
    settings = {**COMPACTED, "cleanup.policy": "compact,delete"}
    topic_id = metadata.create_topic("logs", [1], settings, replicas=[(1, 2)])
    await leader.until_leading("logs")
    await produce(leader, in_transaction(topic_id), in_transaction(topic_id, 1))
    deletion = pb.RecordDeletion(topic="logs", before_offset=start_offset)
    await leader.stub.DeleteRecords(pb.DeleteRecordsRequest(deletions=[deletion]))
    await until(lambda: follower.replica("logs").log.start_offset == start_offset)
    await follower.stop()
    metadata.change_partition("logs", 0, replicas=(1,), isr=(1,))
    assert await write_marker(leader, topic_id, 1, committed=True) is None
    # The producer expires as soon as another one has written later, and its last marker goes too.
    log = leader.replica("logs").log
    log.configure(replace(log.config, producer_expiry_ms=1))
    expired_ms = log.producers.get(PRODUCER_ID).last_append_ms + 1
    await until(lambda: leader.app.replicas.context.clock.wall_ms() > expired_ms)
    for sequence in range(2):
        batch = keyed_batch([(None, bytes(65536))], producer_id=8, base_sequence=sequence)
        await produce(leader, produce_request(topic_id, batch.data))
    await until(lambda: not any(is_marker(header) for header, _ in batches_of(log)))

    replica = (await caught_up(start_broker, metadata, leader)).replica("logs")
    await until(lambda: replica.log.start_offset == start_offset)
    assert replica.last_stable_offset == log.end_offset
    assert committed_rows(replica.log) == committed_rows(log)


async def abort_one_and_open_another(leader, topic_id, joins):
    await produce(leader, in_transaction(topic_id))
    await write_marker(leader, topic_id, 1)
    joins.result = 2
    assert await produce(leader, in_transaction(topic_id, 1)) == [2]


async def test_a_repaired_replica_has_the_open_and_the_aborted_transactions(
    start_broker, metadata, joins
):
    leader, follower = [await start_broker(one) for one in (1, 2)]
    topic_id = metadata.create_topic("logs", [1], replicas=[(1, 2)])
    await leader.until_leading("logs")
    await abort_one_and_open_another(leader, topic_id, joins)
    corrupt = follower.replica("logs").log
    error = LogDamagedError("bytes are missing", offset=0, path=corrupt.path)
    corrupt.fail(error)
    follower.replica("logs").note_failure(error)
    await until(lambda: any(one.HasField("report_damaged_logs") for one in follower.view.executed))
    metadata.change_partition("logs", 0, isr=(1,))

    def is_repaired():
        replica = follower.app.replicas.by_key.get((topic_id, 0))
        return replica and replica.log is not corrupt and replica.state.high_watermark == 3

    await until(is_repaired)
    assert follower.replica("logs").last_stable_offset == 2
    assert follower.replica("logs").log.aborted_between(0, 3) == [(PRODUCER_ID, 0, 1)]


async def test_a_restored_backup_has_the_open_and_the_aborted_transactions(
    start_broker, metadata, joins, tmp_path
):
    broker = await start_broker()
    topic_id = await broker.lead("logs")
    await abort_one_and_open_another(broker, topic_id, joins)
    await broker.stop()
    shutil.copytree(tmp_path / "node-1", tmp_path / "backup")
    metadata.change_partition("logs", 0, leader_epoch=9)
    restored = BrokerNode(metadata, tmp_path / "backup")
    try:
        await restored.start(epoch=2)
        await restored.until_leading("logs")
        replica = restored.replica("logs")
        assert await write_marker(restored, topic_id, 1) is None
        assert (replica.log.end_offset, replica.last_stable_offset) == (3, 2)
        assert await write_marker(restored, topic_id, 2, committed=True) is None
        assert committed_rows(replica.log) == [(2, None, b"value")]
    finally:
        await restored.stop()
