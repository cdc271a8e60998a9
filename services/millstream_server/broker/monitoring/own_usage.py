"""`UsageService`: reports this broker's own figures to the broker that collects them."""

import asyncio
from collections.abc import Collection, Iterable
from contextlib import suppress
from itertools import starmap

from millstream.v1 import monitoring_service_pb2 as public
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1 import usage_service_pb2 as pb
from millstream_server.broker.disk_space.monitor import DiskMonitor
from millstream_server.broker.features.archive import ProposedRetention
from millstream_server.broker.monitoring.key_sampler import KeySampler
from millstream_server.broker.monitoring.traffic import TrafficHistory, until_next_sample_ms
from millstream_server.broker.replicas.expired_records import measure_expired
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.replicas.unsealed import lasting_bytes
from millstream_server.broker.resources.jobs import run_job
from millstream_server.runtime.rpc.access import CLUSTER, Operation, always
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.rows import MethodRow, ServiceRows
from millstream_server.storage.log.deleted_records import stores_deleted_records
from millstream_server.storage.model.retention import ExpiredPart

# How long a call waits for the replicas of a new topic, and how often it looks for them.
_OPENING_MS = 400
_POLL_S = 0.02
#: The number of partitions after which a long loop lets other tasks run.
PARTITIONS_PER_STEP = 250


class OwnUsage:
    """Samples the traffic of this broker, and describes its disk and its replicas."""

    def __init__(self, replicas: Replicas, monitor: DiskMonitor) -> None:
        self._monitor = monitor
        self._replicas = replicas
        self._keys = KeySampler(replicas)
        self._context = context = replicas.context
        self._traffic = TrafficHistory(context.counters.topics, context.clock.monotonic_ms())

    async def sample_traffic(self) -> None:
        """Sample the traffic counters until the task is cancelled."""
        clock = self._context.clock
        while True:
            await asyncio.sleep(until_next_sample_ms(clock.wall_ms()) / 1000)
            self._traffic.sample(clock.monotonic_ms(), clock.wall_ms())

    async def get_broker_usage(
        self, request: pb.GetBrokerUsageRequest, caller: Caller
    ) -> pb.GetBrokerUsageResponse:
        """Return the disk and the traffic of this broker."""
        context = self._context
        try:
            total, free = await context.disk.read_usage(context.reads)
        except OSError as error:
            failure = f"broker {context.node_id} cannot read its disk: {error}"
            usage = public.BrokerUsage(node_id=context.node_id, failure=failure)
        else:
            usage = public.BrokerUsage(
                node_id=context.node_id,
                disk_total_bytes=total,
                disk_free_bytes=free,
                log_bytes=sum(log.size_bytes for log in context.directory.all_logs()),
                traffic=self._traffic.recent(context.clock.monotonic_ms()).total(),
                history=self._traffic.samples,
            )
        await run_job(context.reads, context.directory.measure_damaged)
        return pb.GetBrokerUsageResponse(
            usage=usage,
            disk=self._monitor.report(),
            archive=context.archiving.report(),
            backup=context.backups.report(with_deleted_topics=request.include_deleted_topics),
        )

    async def get_replica_usage(
        self, request: pb.GetReplicaUsageRequest, caller: Caller
    ) -> pb.GetReplicaUsageResponse:
        """Return the replicas of the requested topics."""
        wanted = set(request.topic_ids)
        clock = self._context.clock
        await self._wait_until_opened(wanted, request.min_version)
        traffic = self._traffic.recent(clock.monotonic_ms())
        response = pb.GetReplicaUsageResponse(archive_url=self._context.archiving.folder_url())
        topics: dict[bytes, pb.HostedTopic] = {}
        found = [
            (topic_id, replica)
            for (topic_id, _), replica in self._replicas.by_key.items()
            if not wanted or topic_id in wanted
        ]
        described: list[tuple[Replica, pb.HostedReplica]] = []
        for count, (topic_id, replica) in enumerate(found, start=1):
            if topic_id not in topics:
                rates = traffic.of_topic(replica.counters)
                topics[topic_id] = response.topics.add(topic_id=topic_id, traffic=rates)
            described.append((replica, self._describe(replica, topics[topic_id])))
            if not count % PARTITIONS_PER_STEP:
                await asyncio.sleep(0)
        if wanted:
            await self._inspect_files(described)
        return response

    async def _inspect_files(self, described: list[tuple[Replica, pb.HostedReplica]]) -> None:
        """Report which replicas still store deleted records."""
        logs = {
            replica.log.key: replica.log for replica, report in described if report.log_start_offset
        }

        def inspect() -> set[tuple[bytes, int]]:
            return {key for key, log in logs.items() if stores_deleted_records(log)}

        storing = await run_job(self._context.reads, inspect) if logs else set()
        for replica, report in described:
            report.stores_deleted_records = replica.log.key in storing

    async def get_transaction_ages(
        self, request: pb.GetTransactionAgesRequest, caller: Caller
    ) -> pb.GetTransactionAgesResponse:
        """Return the age of the oldest open transaction in each led partition that has one."""
        response = pb.GetTransactionAgesResponse()
        now = self._context.clock.timeline().as_known()
        for (topic_id, number), replica in self._replicas.by_key.items():
            if (age_ms := replica.transaction_age_ms(now)) is not None:
                response.partitions.add(topic_id=topic_id, partition=number, age_ms=age_ms)
        return response

    async def get_misplaced_keys(
        self, request: pb.GetMisplacedKeysRequest, caller: Caller
    ) -> pb.GetMisplacedKeysResponse:
        """Count the recent keys that do not follow their topic's hash."""
        return pb.GetMisplacedKeysResponse(partitions=await self._keys.misplaced_keys())

    async def get_record_ages(
        self, request: pb.GetRecordAgesRequest, caller: Caller
    ) -> pb.GetRecordAgesResponse:
        """Return the age of the record at each position."""
        response = pb.GetRecordAgesResponse()
        for index, position in enumerate(request.positions):
            with suppress(ServiceError):  # The coordinator asks again.
                replica = self._replicas.find(position.topic_id, position.partition)
                replica.check_readable()
                appended_ms = await self._replicas.reader.find_append_time(replica, position.offset)
                if appended_ms is not None:
                    response.ages_ms[index] = max(
                        0, self._context.clock.timeline().as_known().age_ms(appended_ms)
                    )
        return response

    async def get_expired_records(
        self, request: pb.GetExpiredRecordsRequest, caller: Caller
    ) -> pb.GetExpiredRecordsResponse:
        """Return what the requested limits would delete from each led partition."""
        wanted = {limits.topic_id: limits for limits in request.topics}
        await self._wait_until_opened(wanted, 0)
        response = pb.GetExpiredRecordsResponse()

        async def measure(replica: Replica, limits: pb.TopicLimits) -> None:
            if (expired := await self._expired(replica, limits)) is not None:
                response.partitions.add(
                    topic_id=limits.topic_id, partition=replica.state.number, **expired._asdict()
                )

        led = [
            (replica, wanted[topic_id])
            for (topic_id, _), replica in self._replicas.by_key.items()
            if topic_id in wanted and replica.state.leading
        ]
        for first in range(0, len(led), PARTITIONS_PER_STEP):
            await asyncio.gather(*starmap(measure, led[first : first + PARTITIONS_PER_STEP]))
        return response

    async def _expired(self, replica: Replica, limits: pb.TopicLimits) -> ExpiredPart | None:
        """Return the records beyond the limits, without those that a queue still needs."""
        expired = await self._beyond_limits(replica, limits)
        if expired is None or not limits.protecting_queues or limits.ends_tiering:
            return expired
        end_offset = replica.retention_end(frozenset(limits.protecting_queues))
        count = max(0, min(expired.record_count, end_offset - replica.log.start_offset))
        return ExpiredPart(count, expired.size_bytes * count // max(1, expired.record_count))

    async def _beyond_limits(self, replica: Replica, limits: pb.TopicLimits) -> ExpiredPart | None:
        """Return None if either tier cannot be read, because a part would understate the loss."""
        context = self._context
        log = replica.log
        age_ms = limits.retention_ms if limits.HasField("retention_ms") else None
        size_bytes = limits.retention_bytes if limits.HasField("retention_bytes") else None
        local = await measure_expired(
            self._replicas, log, age_ms, size_bytes, context.clock.timeline().as_known()
        )
        pointer = context.cluster.image.archive.pointer(*log.key)
        if local is None or pointer is None or not log.has_evicted:
            return local
        start_offset = log.start_offset + local.record_count
        if limits.ends_tiering:
            start_offset = max(start_offset, log.local_start_offset)
        proposed = ProposedRetention(age_ms, size_bytes, start_offset)
        return await context.archiving.measure_expired(
            log, proposed, lasting_bytes(context, replica)
        )

    async def _wait_until_opened(self, topic_ids: Collection[bytes], version: int) -> None:
        clock = self._context.clock
        deadline_ms = clock.monotonic_ms() + _OPENING_MS
        while not self._has_opened(topic_ids, version):
            if clock.monotonic_ms() >= deadline_ms:
                break
            await asyncio.sleep(_POLL_S)

    def _has_opened(self, topic_ids: Iterable[bytes], version: int) -> bool:
        """Return True if this broker has opened its in-sync replicas of these topics."""
        image = self._context.cluster.image
        by_key = self._replicas.by_key
        return image.version >= version and all(
            (replica := by_key.get((topic_id, partition.number))) is not None
            and (replica.state.leading or partition.leader_id != self._context.node_id)
            for topic_id in topic_ids
            if topic_id in image.topics
            for partition in image.topics[topic_id].partitions
            if self._context.node_id in partition.isr
        )

    def _describe(self, replica: Replica, topic: pb.HostedTopic) -> pb.HostedReplica:
        state = replica.state
        sealed_record_bytes, sealed_disk_bytes = replica.log.sealer.sealed_sizes()
        described = topic.replicas.add(
            partition=state.number,
            size_bytes=replica.log.size_bytes,
            log_start_offset=replica.log.start_offset,
            local_start_offset=replica.log.local_start_offset,
            high_watermark=state.high_watermark,
            sealed_disk_bytes=sealed_disk_bytes,
            sealed_record_bytes=sealed_record_bytes,
        )
        if state.leading:
            now_ms = self._context.clock.monotonic_ms()
            # A new leader does not know the offsets of a follower that has not reported to it.
            known = [
                replica_id
                for replica_id in state.replicas
                if replica_id == state.node_id or replica_id in state.followers.ends
            ]
            described.replica_ids.extend(known)
            described.lag_records.extend([state.lag_records(replica_id) for replica_id in known])
            described.lag_ms.extend([state.lag_ms(replica_id, now_ms) for replica_id in known])
            uploads = self._context.archiving.describe_uploads(replica.log.key, state.topic)
            if uploads is not None:
                described.uploads.CopyFrom(uploads)
        return described


USAGE_SERVICE = ServiceRows(
    pb.DESCRIPTOR.services_by_name["UsageService"],
    MethodRow(
        "GetBrokerUsage", OwnUsage.get_broker_usage, Operation.CLUSTER_ACTION, always(CLUSTER)
    ),
    MethodRow(
        "GetMisplacedKeys", OwnUsage.get_misplaced_keys, Operation.CLUSTER_ACTION, always(CLUSTER)
    ),
    MethodRow("GetRecordAges", OwnUsage.get_record_ages, Operation.CLUSTER_ACTION, always(CLUSTER)),
    MethodRow(
        "GetReplicaUsage", OwnUsage.get_replica_usage, Operation.CLUSTER_ACTION, always(CLUSTER)
    ),
    MethodRow(
        "GetExpiredRecords", OwnUsage.get_expired_records, Operation.CLUSTER_ACTION, always(CLUSTER)
    ),
    MethodRow(
        "GetTransactionAges",
        OwnUsage.get_transaction_ages,
        Operation.CLUSTER_ACTION,
        always(CLUSTER),
    ),
)
