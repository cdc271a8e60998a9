"""A restored partition of the offsets topic has only empty groups and valid committed offsets."""

import pytest

from millstream.record import parse_header
from millstream.record.batch import frame
from millstream_server.backup.broker.restoring.group_offsets import RestoredGroupOffsets
from millstream_server.coordinator.groups.state import records as r
from millstream_server.coordinator.groups.state.record_codec import GROUP_CODEC, encode_record
from millstream_server.coordinator.shards.batches import fence_batch, records_batch, records_in

TOPIC, NOW_MS = b"t" * 16, 5_000


def rebuilt(*records):
    offsets = RestoredGroupOffsets({TOPIC: [10]}, NOW_MS)
    encoded = [encode_record(record) for record in records]
    batch = records_batch(encoded, producer_id=7, shard_epoch=3, sequence=1, wall_ms=1)
    offsets.replay(frame(fence_batch(7, 3, 1, 1)) + frame(batch))
    batches = offsets.batches()
    return [each for new in batches for each in records_in(new, parse_header(new), GROUP_CODEC)]


def commit(offset, epoch=4, ranges=(), *, group="g", topic=TOPIC, time_ms=1):
    value = r.CommittedOffset(offset, epoch, "note", time_ms, 2, ranges)
    return r.CommittedOffsetRecord(group, topic, 0, value)


@pytest.mark.parametrize(
    ("stored", "restored"),
    [
        ((10,), (10,)),
        ((r.EARLIEST_OFFSET,), (r.EARLIEST_OFFSET,)),
        ((11, 4, ((13, 14),)), (10, None)),
        ((2, 4, ((4, 5), (8, 12), (14, 15))), (2, 4, ((4, 5), (8, 10)))),
    ],
)
def test_nothing_beyond_the_restored_log_counts_as_processed(stored, restored):
    assert rebuilt(commit(1), commit(*stored)) == [commit(*restored, time_ms=NOW_MS)]


def test_members_and_pending_or_deleted_offsets_are_not_restored():
    pending = r.PendingOffset(1, 1, r.PendingRule.ADVANCE, r.CommittedOffset(5))
    joining = r.ClassicGroup("consumer", r.ClassicPhase.JOINING, "m")
    [group] = rebuilt(
        r.GroupMetadataRecord("g", r.GroupMetadata(3, 3, "range", classic=joining)),
        r.MemberMetadataRecord("g", "m", r.MemberMetadata("instance")),
        r.PendingOffsetRecord("g", TOPIC, 0, 9, pending),
        commit(1, topic=b"u" * 16),
        commit(1),
        r.CommittedOffsetRecord("g", TOPIC, 0, None),
    )
    empty = r.ClassicGroup("consumer")
    assert group.value == r.GroupMetadata(4, 4, empty_since_ms=NOW_MS, classic=empty)


def test_a_large_shard_keeps_every_offset():
    commits = [commit(1, group=f"g{number}", time_ms=NOW_MS) for number in range(100)]
    assert set(rebuilt(*commits)) == set(commits)
