"""Serves `DescribeLag` for the groups of this node."""

from collections.abc import Sequence

from millstream.v1 import group_coordinator_service_pb2 as pb
from millstream_server.cluster.fan_out import SharedResult
from millstream_server.cluster.metadata_plane import NodePlane
from millstream_server.coordinator.groups.state.group import ConsumerGroup
from millstream_server.coordinator.lag.progress import NO_CONSUMER, STATUSES
from millstream_server.coordinator.lag.watch import (
    LagWatch,
    Pace,
    PartitionLag,
    WatchedGroup,
    wait_at_most,
)
from millstream_server.coordinator.serving import messages
from millstream_server.coordinator.serving.group_shards import GroupShards
from millstream_server.runtime.rpc.access import GROUP, TOPIC, Access

# How long a call waits for new end offsets before it uses the last known ones. A call for all
# groups waits less, because it may ask for thousands.
_NAMED_WAIT_S = 0.5
_ALL_WAIT_S = 0.05


class LagDescriptions:
    """Describes the lag of the groups in the shards that this node serves."""

    def __init__(
        self,
        node_id: int,
        cluster: NodePlane,
        shards: GroupShards,
        watch: LagWatch,
        interval_ms: int,
    ) -> None:
        """``interval_ms`` is the time between two samples."""
        self._node_id = node_id
        self._cluster = cluster
        self._shards = shards
        self._watch = watch
        self._interval_ms = interval_ms
        self.note_renewal = watch.note_renewal
        self._refresh_all = SharedResult(lambda: watch.refresh(watch.groups()))

    async def describe(
        self, request: pb.DescribeLagRequest, access: Access
    ) -> pb.DescribeLagResponse:
        """Return the lag of the requested groups. Committed offsets are never cached."""
        is_selective = bool(request.group_ids or request.topic)
        if is_selective:
            await wait_at_most(_NAMED_WAIT_S, self._refresh_with_ages(request))
        else:
            await wait_at_most(_ALL_WAIT_S, self._refresh_all.get())
        response = pb.DescribeLagResponse(history_interval_ms=self._interval_ms)
        if self._shards.lacks_any_of(request.group_ids):
            response.failures.append(f"coordinator {self._node_id} is still loading groups")
        if not self._cluster.in_session():
            response.failures.append(
                f"coordinator {self._node_id} has lost contact with the controller, so its groups "
                "cannot commit offsets and their lag is out of date"
            )
        # Both lists are made at the same moment, so that each group is in exactly one.
        measured = self._watch.groups(request.group_ids, with_dormant=is_selective)
        dormant = [] if is_selective else self._dormant_groups()
        pace = Pace()
        for group in dormant:
            if access.permits(GROUP, group.group_id):
                self._describe_dormant(group, access, response.groups.add())
            await pace.count(1)
        for watched in measured:
            if not access.permits(GROUP, watched.group.group_id):
                continue
            names = self._topic_names(watched, request.topic, access)
            if names or not request.topic:
                self._describe(watched, names, request.include_partitions, response.groups.add())
            await pace.after(watched)
        return response

    def _dormant_groups(self) -> list[ConsumerGroup]:
        states = (shard.core.state for shard in self._shards.serving())
        return [group for state in states for group in state.groups.values() if group.is_dormant]

    def _describe_dormant(
        self, group: ConsumerGroup, access: Access, described: pb.GroupLag
    ) -> None:
        """List a group without measuring it."""
        known = self._shards.topics.by_id
        topic_ids = known.keys() & {topic_id for topic_id, _ in group.committed_offsets}
        names = (known[topic_id].name for topic_id in topic_ids)
        described.group_id = group.group_id
        described.state = messages.group_state(group.state)
        described.topics.extend(sorted(name for name in names if access.permits(TOPIC, name)))
        described.status = NO_CONSUMER

    async def _refresh_with_ages(self, request: pb.DescribeLagRequest) -> None:
        """A call for all groups uses the ages of the last sample instead, to spare the disks."""
        topic = self._shards.topics.by_name.get(request.topic)
        if topic is not None or not request.topic:
            groups = list(self._watch.groups(request.group_ids, with_dormant=True))
            topic_id = None if topic is None else topic.topic_id
            await self._watch.refresh(groups, topic_id)
            await self._watch.look_up_ages(groups, topic_id)

    def _topic_names(self, watched: WatchedGroup, only: str, access: Access) -> dict[bytes, str]:
        """Return the group's topics that the caller asks for and may describe, by id."""
        topics = map(self._shards.topics.by_id.__getitem__, watched.topic_ids)
        return {
            topic.topic_id: topic.name
            for topic in topics
            if (not only or topic.name == only) and access.permits(TOPIC, topic.name)
        }

    def _describe(
        self,
        watched: WatchedGroup,
        names: dict[bytes, str],
        with_partitions: bool,
        described: pb.GroupLag,
    ) -> None:
        group = watched.group
        described.group_id = group.group_id
        described.state = messages.group_state(group.state)
        described.member_count = group.member_count
        described.topics.extend(sorted(names.values()))
        described.history.extend(self._watch.history.total(group, names))
        partitions = [partition for partition in watched.offsets if partition[0] in names]
        partitions.sort(key=lambda partition: (names[partition[0]], partition[1]))
        lags = [self._watch.measure(watched, partition) for partition in partitions]
        if lags:
            _summarize(lags, described)
            worst = max(lags, key=lambda lag: (STATUSES.index(lag.status), lag.lag_ms or 0))
            described.status = worst.status
            described.worst_partition.CopyFrom(_message(worst, names))
        if with_partitions:
            for lag in lags:
                listed = described.partitions if lag.committed else described.uncommitted_partitions
                listed.append(_message(lag, names))


def _summarize(lags: Sequence[PartitionLag], described: pb.GroupLag) -> None:
    known = [lag for lag in lags if lag.lag_records is not None]
    total = sum(lag.lag_records or 0 for lag in known)
    if any(lag.possible_lag_records for lag in lags):
        described.possible_lag_records = sum(
            lag.possible_lag_records or lag.lag_records or 0 for lag in lags
        )
    if total or len(known) == len(lags):
        described.lag_records = total
        described.lag_ms = max(lag.lag_ms or 0 for lag in known)
    if times_ms := [lag.deletion_in_ms for lag in lags if lag.deletion_in_ms is not None]:
        described.deletion_in_ms = min(times_ms)
    described.deleted_records = sum(lag.deleted_records for lag in lags)


def _message(lag: PartitionLag, names: dict[bytes, str]) -> pb.PartitionLag:
    committed = lag.committed
    return pb.PartitionLag(
        topic=names[lag.partition[0]],
        partition=lag.partition[1],
        committed_offset=committed.offset if committed else 0,
        commit_timestamp_ms=committed.commit_timestamp_ms if committed else 0,
        end_offset=lag.end_offset,
        lag_records=lag.lag_records,
        lag_ms=lag.lag_ms,
        status=lag.status,
        possible_lag_records=lag.possible_lag_records,
        first_waiting_offset=lag.first_waiting_offset,
        deletion_in_ms=lag.deletion_in_ms,
        deleted_records=lag.deleted_records,
    )
