"""Makes the offsets that Kafka's clients committed usable for clients of the gRPC API.

Kafka's protocol stores any number as an offset. The gRPC API has no negative offsets, and its
commits only move forward. An offset beyond the end of the log, such as one that was copied from
another cluster, would therefore block all commits until the log has grown past it.
"""

from collections.abc import Callable, Mapping, Sequence

from msgspec.structs import replace

from millstream.v1 import broker_service_pb2 as broker_pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.coordinator.groups.group_shard import GroupShard
from millstream_server.coordinator.groups.handlers.offset_requests import Bounds, CommittedOffsets
from millstream_server.coordinator.groups.state.changes import GroupResult
from millstream_server.coordinator.groups.state.committed_offsets import OffsetCommit
from millstream_server.coordinator.groups.state.records import (
    EARLIEST_OFFSET,
    CommittedOffset,
    Partition,
)
from millstream_server.coordinator.serving.end_offsets import EndOffsets
from millstream_server.coordinator.serving.group_shards import GroupRuntime
from millstream_server.coordinator.shards.state_machine import Moment


async def fetch_offsets(
    shard: GroupRuntime,
    end_offsets: EndOffsets,
    group_id: str,
    wanted: Sequence[Partition] | None,
    must_be_stable: Callable[[Partition], bool],
) -> CommittedOffsets:
    """Return the offsets at which to start reading these partitions, or all committed offsets of
    the group if ``wanted`` is None. Raises ServiceError, such as UNSTABLE_OFFSET_COMMIT if a
    partition that must be stable has a pending offset."""

    def fetch(core: GroupShard, now: Moment) -> GroupResult[CommittedOffsets]:
        if any(map(must_be_stable, core.transactions.unstable(group_id, wanted))):
            raise ServiceError(
                Reason.UNSTABLE_OFFSET_COMMIT,
                f"an open transaction has offsets of group {group_id!r}; retry after it has ended",
            )
        return core.offsets.fetch_with_added(group_id, wanted, provisional=True)

    stored = await shard.call(fetch)
    found = dict(stored)
    if wanted is not None:
        # Check now whether an offset is beyond the end of its log, because the log may have grown
        # past it by the time of the consumer's first commit.
        too_short = await _note_beyond_end(shard, end_offsets, group_id, found)
        for partition, bounds in too_short.items():
            # Only a newer leader can have truncated the log. Any other epoch is that of another
            # cluster, and would make the reader report a truncation instead of resetting.
            if (found[partition].leader_epoch or 0) >= bounds.leader_epoch:
                found[partition] = replace(found[partition], leader_epoch=None)
    earliest = [
        partition for partition, commit in found.items() if commit.offset == EARLIEST_OFFSET
    ]
    starts = await end_offsets.at(earliest, broker_pb.Position(earliest=True)) if earliest else {}
    return [
        (partition, replace(commit, offset=starts[partition]) if partition in starts else commit)
        for partition, commit in found.items()
        if commit.offset >= 0 or partition in starts
    ]


async def prepare_commits(
    shard: GroupRuntime, end_offsets: EndOffsets, group_id: str, commits: Sequence[OffsetCommit]
) -> Bounds:
    """The bounds to check commits against. If a commit would move an offset back, first finds out
    whether that offset is beyond the end of its log."""
    group = shard.core.state.group(group_id)
    stored = {} if group is None else group.committed_offsets
    ahead = {
        partition: known
        for commit in commits
        if (known := stored.get(partition := (commit.topic_id, commit.partition)))
        and commit.offset < known.offset
    }
    await _note_beyond_end(shard, end_offsets, group_id, ahead)
    return await end_offsets.bounds_for(commits)


async def _note_beyond_end(
    shard: GroupRuntime,
    end_offsets: EndOffsets,
    group_id: str,
    committed: Mapping[Partition, CommittedOffset],
) -> Bounds:
    """Returns the bounds of the logs that end before their committed offset. The offsets were read
    before the leaders are asked, so a concurrent commit cannot make a log look too short."""
    offsets = {partition: commit.offset for partition, commit in committed.items()}
    too_short = await end_offsets.ending_before(offsets)
    for partition in too_short:
        shard.core.offsets.note_beyond_end(group_id, partition, committed[partition])
    return too_short
