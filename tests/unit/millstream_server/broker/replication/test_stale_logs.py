"""A replica that has missed a deletion replaces its log (invariant 64, missed deletions)."""

import asyncio
from pathlib import Path
from threading import Event

import pytest

from millstream_metadata.image import OFFSETS_TOPIC, PartitionState
from millstream_server.broker.internal_log import InternalLog
from millstream_server.broker.replication.follower_rules import horizon_to_continue
from millstream_server.broker.state.partition import Role
from millstream_server.broker.state.staleness import Staleness
from millstream_server.storage.leftovers import set_aside_folders
from tests.fakes.broker_node import BrokerNode, produce_request, with_config
from tests.fakes.compacting import keyed_batch, rows_of
from tests.fakes.scripted_joins import produce
from tests.fakes.scripted_leader import leader_frame
from tests.waiting import LIMIT_S, until

COMPACTED = {
    "cleanup.policy": "compact",
    "segment.bytes": "65536",
    "delete.retention.ms": "0",
    "min.cleanable.dirty.ratio": "0",
}
COMPACTING = with_config(compaction_interval_ms=10)


async def write(node: BrokerNode, topic: str, *records: tuple[bytes | None, bytes | None]) -> None:
    """Append each record as a batch, and roll their segment."""
    topic_id = node.metadata.image.topic_ids[topic]
    for record in (*records, (None, bytes(65536)), (None, b"")):
        if topic == OFFSETS_TOPIC:  # Clients cannot write to it.
            await InternalLog(topic, node.app.replicas, node.app.appender).append([record], None)
        else:
            (offset,) = await produce(node, produce_request(topic_id, keyed_batch([record]).data))
            assert isinstance(offset, int), offset


def keyed(node: BrokerNode, topic: str) -> list[tuple[bytes, bytes | None]]:
    return [(key, value) for _, key, value in rows_of(node.replica(topic).log) if key is not None]


def set_aside(node: BrokerNode, topic: str) -> list[str]:
    """Return the suffixes of a topic's corrupt and deleted logs."""
    ids = [node.metadata.image.topic_ids[topic]]
    suffixes = ".damaged", ".deleted"
    return [each for each in suffixes for _ in set_aside_folders(node.app.directory, ids, each)]


async def until_in_sync(metadata, topic: str) -> None:
    await until(lambda: len(metadata.image.topic(topic).partitions[0].isr) == 2)


@pytest.mark.parametrize("topic", ["users", OFFSETS_TOPIC])
@pytest.mark.parametrize("sees_move", [True, False], ids=["starts first", "starts last"])
@pytest.mark.parametrize(("min_isr", "suffix"), [(1, ".deleted"), (2, ".damaged")])
async def test_a_key_stays_deleted_on_a_replica_that_was_moved_away_and_back(
    start_broker, metadata, topic, sees_move, min_isr, suffix
):
    leader, follower = await start_broker(1, config=COMPACTING), await start_broker(2)
    metadata.create_topic(topic, [1], COMPACTED, replicas=[(1, 2)])
    await leader.until_leading(topic)
    await write(leader, topic, (b"ann", b"1"), (b"bob", b"2"))
    await follower.stop()
    metadata.change_partition(topic, 0, replicas=(1,), isr=(1,))
    await write(leader, topic, (b"ann", None))
    await until(lambda: keyed(leader, topic) == [(b"bob", b"2")])

    if sees_move:
        follower = await start_broker(2)
    metadata.change_partition(topic, 0, replicas=(1, 2), min_isr=min_isr)
    if not sees_move:
        follower = await start_broker(2)
    await until_in_sync(metadata, topic)
    assert keyed(follower, topic) == [(b"bob", b"2")]
    assert set_aside(follower, topic) == [suffix], "a log that may be the last copy is kept"
    horizons = [node.replica(topic).log.cleaner.checkpoint.horizon for node in (leader, follower)]
    assert horizons[0] == horizons[1] > 0


async def test_a_follower_that_was_only_down_keeps_its_log_and_gets_the_tombstone(
    start_broker, metadata
):
    leader, follower = await start_broker(1, config=COMPACTING), await start_broker(2)
    metadata.create_topic("users", [1], COMPACTED, replicas=[(1, 2)])
    await leader.until_leading("users")
    await write(leader, "users", (b"ann", b"1"))
    await follower.stop()
    metadata.change_partition("users", 0, isr=(1,))
    log = leader.replica("users").log
    for records in ([(b"ann", None)], [], []):
        await write(leader, "users", *records)
        await until(lambda: log.cleaner.checkpoint.end_offset == log.end_offset - 1)

    follower = await start_broker(2)
    await until_in_sync(metadata, "users")
    assert keyed(follower, "users") == [(b"ann", b"1"), (b"ann", None)]
    assert set_aside(follower, "users") == []


@pytest.mark.parametrize("sets", [{"isr": (1, 2)}, {"isr": (1,), "elr": (2,)}], ids=["ISR", "ELR"])
async def test_an_eligible_follower_continues_below_the_horizon_of_a_corrupt_checkpoint(
    start_broker, metadata, sets
):
    leader, follower = await start_broker(1, config=COMPACTING), await start_broker(2)
    metadata.create_topic("users", [1], COMPACTED, replicas=[(1, 2)])
    await leader.until_leading("users")
    await write(leader, "users", (b"ann", b"1"))
    log = leader.replica("users").log
    await until(lambda: log.cleaner.checkpoint.end_offset > 0)
    await follower.stop()
    metadata.change_partition("users", 0, isr=(1,))
    await write(leader, "users", (b"bob", b"1"))  # These records stand for an uncommitted tail.
    await leader.stop()
    await asyncio.to_thread(Path(log.path, "compacted").write_bytes, b"corrupt")

    metadata.change_partition("users", 0, leader_id=1, leader_epoch=5, min_isr=2, **sets)
    await start_broker(1)
    follower = await start_broker(2)
    await until(lambda: follower.app.replicas.by_key)
    await until(lambda: keyed(follower, "users") == [(b"ann", b"1"), (b"bob", b"1")])
    assert set_aside(follower, "users") == []


def elect_uncleanly(metadata, node_id: int) -> None:
    lossy = {"recovering": True, "possible_loss": True}
    metadata.change_partition(
        "users", 0, leader_id=node_id, leader_epoch=2, isr=(node_id,), **lossy
    )


async def test_a_log_that_is_compacted_beyond_an_uncleanly_elected_leader_is_kept_and_replaced(
    start_broker, metadata
):
    first, second = await start_broker(1, config=COMPACTING), await start_broker(2)
    metadata.create_topic("users", [1], COMPACTED, replicas=[(1, 2)])
    await first.until_leading("users")
    await write(first, "users", (b"ann", b"1"))
    await second.stop()
    metadata.change_partition("users", 0, isr=(1,))
    await write(first, "users", (b"ann", b"2"))
    await until(lambda: keyed(first, "users") == [(b"ann", b"2")])

    elect_uncleanly(metadata, 2)
    await start_broker(2)
    await until_in_sync(metadata, "users")
    assert keyed(first, "users") == [(b"ann", b"1")]
    assert set_aside(first, "users") == [".damaged"]


async def test_a_log_that_was_received_compacted_is_replaced_after_an_unclean_election(
    start_broker, metadata
):
    first, second = await start_broker(1, config=COMPACTING), await start_broker(2)
    metadata.create_topic("users", [1], COMPACTED, replicas=[(1, 2)])
    await first.until_leading("users")
    await write(first, "users", (b"ann", b"1"))
    await second.stop()
    metadata.change_partition("users", 0, isr=(1,))
    await write(first, "users", (b"ann", b"2"))
    await until(lambda: keyed(first, "users") == [(b"ann", b"2")])
    metadata.change_partition("users", 0, replicas=(1, 2, 3))
    third = await start_broker(3)
    await until_in_sync(metadata, "users")
    await first.stop()

    elect_uncleanly(metadata, 2)
    await start_broker(2)
    await until_in_sync(metadata, "users")
    assert keyed(third, "users") == [(b"ann", b"1")]
    assert set_aside(third, "users") == [".damaged"]


@pytest.mark.parametrize(
    ("changes", "end_offset", "folders"),
    [({}, 0, [".damaged"]), ({"isr": (2, 1)}, 1, []), ({"elr": (1,)}, 1, [])],
    ids=["out of sync", "in the ISR", "in the ELR"],
)
async def test_a_log_from_before_the_loss_epoch_is_replaced_once_unless_it_is_eligible(
    leader, follower, metadata, changes, end_offset, folders
):
    """The log needs no truncation, but the leader may lack values that it has."""
    await begin_catch_up(leader, metadata, 10)
    metadata.change_partition("logs", 0, leader_epoch=3, **changes)
    for _ in range(1 + len(folders)):  # A replaced log saves the epoch in its own first round.
        await leader.push(await begin_in(leader, 3), loss_epoch=3)
    assert (await begin_in(leader, 3)).end_offset == end_offset
    assert follower.replica("logs").log.cleaner.checkpoint.loss_epoch == 3
    assert set_aside(follower, "logs") == folders


async def test_logs_are_synced_before_they_count_after_a_loss_in_page_cache_mode(
    start_broker, metadata
):
    metadata.create_topic("users", [1], COMPACTED, replicas=[(1, 2)])
    metadata.change_partition("users", 0, flush_mode="page_cache")
    brokers = [await start_broker(node_id) for node_id in (1, 2)]
    await brokers[0].until_leading("users")
    await write(brokers[0], "users", (b"ann", b"1"))

    elect_uncleanly(metadata, 2)
    await until_in_sync(metadata, "users")
    assert set_aside(brokers[0], "users") == [".damaged"]
    assert [broker.replica("users").log.synced_end_offset for broker in brokers] == [3, 3]


async def begin_catch_up(leader, metadata, horizon: int) -> None:
    """Let a follower outside the ISR replicate one record from a leader with this horizon."""
    metadata.change_partition("logs", 0, leader_epoch=2, isr=(2,))
    for _ in range(2):  # The follower saves the horizon, and then begins another round.
        begun = await begin_in(leader, 2)
        await leader.push(begun, leader_frame(b"a", base_offset=0), compaction_horizon=horizon)
    await leader.reported(1)


async def begin_in(leader, leader_epoch: int):
    return await leader.position(
        lambda position: position.HasField("begin") and position.leader_epoch == leader_epoch
    )


async def test_a_catch_up_continues_after_a_restart(leader, follower, metadata, start_broker):
    await begin_catch_up(leader, metadata, 10)
    await follower.stop()
    metadata.change_partition("logs", 0, leader_epoch=3)
    follower = await start_broker(1)
    begun = await begin_in(leader, 3)
    await leader.push(begun, leader_frame(b"b", base_offset=1), compaction_horizon=10)
    await leader.reported(2)
    assert set_aside(follower, "logs") == []


@pytest.mark.parametrize("fields", [{}, {"sealed_end_offset": 5}], ids=["progress", "segment"])
async def test_a_catch_up_starts_again_if_the_next_leader_has_removed_more_tombstones(
    leader, follower, metadata, fields
):
    await begin_catch_up(leader, metadata, 10)
    metadata.change_partition("logs", 0, leader_epoch=3)
    await leader.push(await begin_in(leader, 3), compaction_horizon=11, **fields)
    assert (await begin_in(leader, 3)).end_offset == 0
    assert set_aside(follower, "logs") == [".deleted"]


async def test_a_catch_up_lowers_its_horizon_if_the_next_leader_has_none(
    leader, follower, metadata
):
    await begin_catch_up(leader, metadata, 10)
    metadata.change_partition("logs", 0, leader_epoch=3)
    for _ in range(2):
        await leader.push(await begin_in(leader, 3), leader_frame(b"b", base_offset=1))
    await leader.reported(2)
    assert follower.replica("logs").log.cleaner.checkpoint.horizon == 1


async def test_a_replica_that_is_elected_in_its_catch_up_lowers_its_horizon(
    leader, follower, metadata
):
    await begin_catch_up(leader, metadata, 10)
    metadata.change_partition("logs", 0, leader_id=1, leader_epoch=3, isr=(1,), recovering=True)
    await follower.until_leading("logs")
    assert follower.replica("logs").log.cleaner.checkpoint.horizon == 1


async def test_a_replica_that_is_elected_while_it_stores_a_horizon_lowers_it(
    leader, follower, metadata, monkeypatch
):
    metadata.change_partition("logs", 0, leader_epoch=2, isr=(2,))
    begun = await begin_in(leader, 2)
    replica, storing, elected = follower.replica("logs"), Event(), Event()
    set_horizon = replica.log.cleaner.set_horizon

    def set_slowly(offset: int) -> None:
        storing.set()
        elected.wait(LIMIT_S)
        set_horizon(offset)

    monkeypatch.setattr(replica.log.cleaner, "set_horizon", set_slowly)
    await leader.push(begun, compaction_horizon=10)
    await until(storing.is_set)
    metadata.change_partition("logs", 0, leader_id=1, leader_epoch=3, isr=(1,), recovering=True)
    await until(lambda: replica.state.role is Role.STARTING)
    elected.set()
    await follower.until_leading("logs")
    assert replica.log.cleaner.checkpoint.horizon == 0


async def test_a_log_that_was_reset_after_it_was_found_stale_is_not_replaced(
    leader, follower, metadata
):
    """The leader may already be adding this replica to the ISR, on the basis of the new records."""
    await begin_catch_up(leader, metadata, 10)
    replica = follower.replica("logs")
    metadata.change_node(1, fenced=True)  # A fenced broker replaces no log.
    metadata.change_partition("logs", 0, leader_epoch=3)
    await leader.push(await begin_in(leader, 3), compaction_horizon=11)
    await leader.push(await begin_in(leader, 3), reason="OFFSET_OUT_OF_RANGE", log_start_offset=20)
    await leader.push(await begin_in(leader, 3), leader_frame(b"b", base_offset=20))
    await leader.reported(21)

    metadata.change_node(1, fenced=False)
    metadata.change_partition("logs", 0)
    assert (await begin_in(leader, 3)).end_offset == 21
    assert follower.replica("logs") is replica


@pytest.mark.parametrize(
    ("own", "leader", "is_empty", "expected"),
    [
        pytest.param(0, 50, False, 0, id="has every tombstone"),
        pytest.param(0, 51, False, None, id="may lack one tombstone"),
        pytest.param(0, 90, True, 90, id="empty"),
        pytest.param(90, 90, False, 90, id="catch-up continues"),
        pytest.param(90, 91, False, None, id="next leader has removed more"),
        pytest.param(90, 70, False, 70, id="next leader has removed less"),
        pytest.param(90, 0, False, 50, id="next leader sends no horizon"),
    ],
)
def test_the_horizon_with_which_a_log_that_ends_at_50_continues(own, leader, is_empty, expected):
    assert horizon_to_continue(own, leader, 50, is_empty=is_empty) == expected


@pytest.mark.parametrize(
    "changes",
    [{"leader_id": None}, {"leader_epoch": 5}, {"isr": (2, 1)}, {"elr": (1,)}],
    ids=["no leader", "another leader", "in the ISR", "in the ELR"],
)
def test_a_stale_log_stays_while_it_may_be_needed_for_an_election(changes):
    fields = {"number": 0, "partition_epoch": 0, "replicas": (2, 1)}
    fields |= {"leader_id": 2, "leader_epoch": 4, "isr": (2,)}
    staleness = Staleness(4, "", has_lost_records=False)
    assert staleness.allows_replacing(PartitionState(**fields), 1)
    assert not staleness.allows_replacing(PartitionState(**fields | changes), 1)
