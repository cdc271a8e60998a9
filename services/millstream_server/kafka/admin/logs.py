"""DeleteRecords and DescribeLogDirs: the requests about a broker's logs. A node that is only a
coordinator responds like a broker without replicas."""

import asyncio
from collections.abc import Iterable

from millstream.v1 import broker_service_pb2 as public
from millstream_metadata.topics import topic_config
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_server.broker.admin import log_dirs
from millstream_server.cluster.config import ClusterConfig
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.kafka.admin.changes import Change, Changes
from millstream_server.kafka.admin.partition_results import (
    PartitionName,
    by_topic,
    find_partition,
    portions,
)
from millstream_server.kafka.port.roles import BrokerParts
from millstream_server.kafka.protocol.messages import delete_records as delete
from millstream_server.kafka.protocol.messages import describe_log_dirs as describe
from millstream_server.kafka.protocol.route import Call

# This value in place of an offset deletes all records.
_HIGH_WATERMARK = -1
_DELETIONS_AT_A_TIME = 500


class Logs:
    """The handlers of the requests about logs."""

    def __init__(
        self,
        plane: MetadataPlane,
        changes: Changes,
        config: ClusterConfig,
        broker: BrokerParts | None,
    ) -> None:
        self._plane = plane
        self._changes = changes
        self._defaults = config.topic_configs
        self._data_dir = config.data_dir
        self._broker = broker

    async def delete_records(
        self, request: delete.DeleteRecordsRequest, call: Call
    ) -> delete.DeleteRecordsResponse:
        """Serve DeleteRecords."""
        change = await self._changes.begin(call, request.timeout_ms)
        offsets = {
            (topic.name, partition.partition_index): partition.offset
            for topic in request.topics
            for partition in topic.partitions
        }
        results = {}
        deletions = {}
        for place, offset in offsets.items():
            name, number = place
            code = self._deletion_error(place, offset)
            results[place] = delete.DeleteRecordsPartitionResult(
                partition_index=number, low_watermark=-1, error_code=code
            )
            if not code:
                before = None if offset == _HIGH_WATERMARK else offset
                deletions[place] = public.RecordDeletion(
                    topic=name, partition=number, before_offset=before
                )
        for portion in portions(deletions, _DELETIONS_AT_A_TIME):
            try:
                answers = list((await self._delete(change, portion.values())).results)
            except ServiceError as error:
                answers = [public.RecordDeletionResult(error=error.reason.number)] * len(portion)
            for place, answer in zip(portion, answers, strict=True):
                if answer.error:
                    results[place].error_code = Reason.of_number(answer.error).kafka_code
                else:
                    results[place].low_watermark = answer.log_start_offset
        return delete.DeleteRecordsResponse(
            topics=[
                delete.DeleteRecordsTopicResult(name=name, partitions=found)
                for name, found in by_topic(results)
            ]
        )

    def _deletion_error(self, place: PartitionName, offset: int) -> ErrorCode:
        image = self._plane.image
        try:
            topic = image.topics[find_partition(image, place)[0]]
        except ServiceError as error:
            return error.reason.kafka_code
        if offset < _HIGH_WATERMARK:
            return ErrorCode.OFFSET_OUT_OF_RANGE
        # Kafka's programs rely on this error to protect the last values of keys.
        policy = topic_config.effective(topic.configs, self._defaults)["cleanup.policy"]
        if policy == "compact" and not topic.internal:
            return ErrorCode.POLICY_VIOLATION
        return ErrorCode.NONE

    async def _delete(
        self, change: Change, deletions: Iterable[public.RecordDeletion]
    ) -> public.DeleteRecordsResponse:
        grpc_request = public.DeleteRecordsRequest(deletions=deletions)

        async def work() -> public.DeleteRecordsResponse:
            if self._broker is None:
                raise ServiceError(Reason.NOT_LEADER, "this node only coordinates groups")
            try:
                async with asyncio.timeout(change.left_ms() / 1000):
                    return await self._broker.offsets.delete_records(grpc_request, change.caller)
            except TimeoutError:
                raise ServiceError(
                    Reason.TIMED_OUT, "timed out waiting for all replicas to delete the records"
                ) from None

        return await change.audited(grpc_request, work)

    async def describe_log_dirs(
        self, request: describe.DescribeLogDirsRequest, call: Call
    ) -> describe.DescribeLogDirsResponse:
        """Serve DescribeLogDirs."""
        if self._broker is None:
            # Java's admin client reports a response without a directory as an authorization error.
            empty = describe.DescribeLogDirsResult(log_dir=self._data_dir)
            return describe.DescribeLogDirsResponse(results=[empty])
        wanted = None
        if request.topics is not None:
            wanted = {
                (topic.topic, number) for topic in request.topics for number in topic.partitions
            }
        answer = await log_dirs.describe_log_dirs(
            self._broker.replicas,
            self._broker.path,
            public.DescribeLogDirsRequest(),
            call.caller.access,
        )
        return describe.DescribeLogDirsResponse(
            results=[_directory(log_dir, wanted) for log_dir in answer.log_dirs]
        )


def _directory(
    found: public.LogDir, wanted: set[PartitionName] | None
) -> describe.DescribeLogDirsResult:
    if found.offline_reason:
        return describe.DescribeLogDirsResult(
            error_code=ErrorCode.KAFKA_STORAGE_ERROR, log_dir=found.path
        )
    logs = {
        (partition.topic, partition.partition): describe.DescribeLogDirsPartition(
            partition_index=partition.partition, partition_size=partition.size_bytes
        )
        for partition in found.partitions
        if partition.topic and (wanted is None or (partition.topic, partition.partition) in wanted)
    }
    return describe.DescribeLogDirsResult(
        log_dir=found.path,
        topics=[
            describe.DescribeLogDirsTopic(name=name, partitions=partitions)
            for name, partitions in by_topic(logs)
        ],
        total_bytes=found.total_bytes,
        usable_bytes=found.free_bytes,
    )
