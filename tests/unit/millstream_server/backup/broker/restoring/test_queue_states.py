"""A restored partition of the queues' topic has no members or locks, and is not ahead of a log."""

from millstream.record import parse_header
from millstream.record.batch import frame
from millstream_protocol.v1 import queue_record_pb2 as pb
from millstream_server.backup.broker.restoring.queue_states import RestoredQueues
from millstream_server.coordinator.shards.batches import records_batch, records_in
from millstream_server.queues.state.group import ShareGroup
from millstream_server.queues.state.partition import ERROR_NOT_KEPT
from millstream_server.queues.state.records import QUEUE_CODEC
from millstream_server.queues.state.settings import QueueConfig

TOPIC = b"t" * 16
KEY = (TOPIC, 0)


def loaded(records):
    return ShareGroup("workers", QueueConfig(), records, 0, lambda _: None)


def busy_group():
    """Offset 0 is accepted, 1 is dead, 2 is locked, and 3 to 599 are delayed."""
    group = loaded(())
    group.configure({"share.delivery.count.limit": "7"}, {"jobs": "jobs.failed"})
    group.subscribe(TOPIC, 1)
    group.join("worker", pb.ShareMemberValue(topics=["jobs"]), 0)
    state = group.start_at(KEY, 0)
    state.advance(600, 4, [(offset, 9_000 + offset) for offset in range(3, 600)])
    state.lock([], [0, 1, 2], "worker", 1, 30_000, 0)
    state.accept([0])
    state.reject([1], "no route")
    return group


def restored(group, end_offsets):
    queues = RestoredQueues(end_offsets, 5_000)
    for records in group.take_changes():
        encoded = list(map(QUEUE_CODEC.encode, records))
        batch = records_batch(encoded, producer_id=7, shard_epoch=3, sequence=1, wall_ms=1)
        queues.replay(frame(batch))
    batches = queues.batches()
    return loaded(
        [record for new in batches for record in records_in(new, parse_header(new), QUEUE_CODEC)]
    )


def test_locked_records_become_ready_and_all_others_keep_their_states():
    group = restored(busy_group(), {TOPIC: [600]})
    state = group.partitions[KEY]
    assert (group.members, state.locked_count, state.ready) == ({}, 0, {2: 0})
    assert list(state.dead_records()) == [(1, 1, ERROR_NOT_KEPT)]
    assert list(state.delayed.take_due(10_000, 1_000)) == list(range(3, 600))
    assert state.position == pb.SharePositionValue(next_offset=600, last_epoch=4, accepted=1)
    assert group.settings.delivery_count_limit == 7
    assert group.dead_letter_topics == {"jobs": "jobs.failed"}


def test_offsets_beyond_the_restored_log_are_forgotten():
    state = restored(busy_group(), {TOPIC: [300]}).partitions[KEY]
    assert state.position == pb.SharePositionValue(next_offset=300, accepted=1)
    assert list(state.delayed.take_due(10_000, 1_000)) == list(range(3, 300))


def test_a_queue_begins_again_in_a_partition_that_the_backup_missed():
    state = restored(busy_group(), {TOPIC: [0]}).partitions[KEY]
    assert (state.position.next_offset, state.unfinished_count) == (0, 0)


def test_the_state_in_a_topic_that_is_not_restored_is_dropped():
    group = restored(busy_group(), {})
    assert (group.partitions, group.topics) == ({}, {})
