"""ListOffsets, and OffsetForLeaderEpoch, with which consumers detect truncation (KIP-320)."""

import asyncio
from contextlib import suppress

from millstream_protocol.errors import ServiceError
from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.state.isolation import Isolation, kafka_isolation
from millstream_server.kafka.partitions.leaders import Leaders, partition_code
from millstream_server.kafka.protocol.messages import list_offsets
from millstream_server.kafka.protocol.messages import offset_for_leader_epoch as epoch_ends
from millstream_server.kafka.protocol.route import Call

# Special values of the requested timestamp.
_LATEST = -1
_EARLIEST = -2
_NEWEST_TIME = -3
_EARLIEST_LOCAL = -4
_LATEST_TIERED = -5
_FIRST_WITH_OFFSET_NOT_AVAILABLE = 5


class OffsetLookups:
    """Serves both requests for the partitions that this broker leads."""

    def __init__(self, leaders: Leaders) -> None:
        self._leaders = leaders
        self._context = leaders.context
        self._reader = leaders.reader

    async def of_times(
        self, request: list_offsets.ListOffsetsRequest, call: Call
    ) -> list_offsets.ListOffsetsResponse:
        """Serve ListOffsets: return the earliest offset, the latest, or that of a timestamp."""
        began_s = self._context.loop_time()
        named = [
            (topic.name, asked.partition_index, asked.current_leader_epoch)
            for topic in request.topics
            for asked in topic.partitions
        ]
        level = request.isolation_level
        ends = self._ends(named, level)
        await self._wait_for(named)
        topics = []
        for topic in request.topics:
            found = [
                await self._offset(topic.name, partition, level, ends, call)
                for partition in topic.partitions
            ]
            topics.append(list_offsets.ListOffsetsTopicResponse(topic.name, found))
        self._context.counters.durations["list_offsets"].observe(
            self._context.loop_time() - began_s
        )
        return list_offsets.ListOffsetsResponse(topics=topics)

    async def of_epochs(
        self, request: epoch_ends.OffsetForLeaderEpochRequest, _: Call
    ) -> epoch_ends.OffsetForLeaderEpochResponse:
        """Serve OffsetForLeaderEpoch: return the end offset of a consumer's last epoch."""
        await self._wait_for(
            [
                (topic.topic, asked.partition, asked.current_leader_epoch)
                for topic in request.topics
                for asked in topic.partitions
            ]
        )
        return epoch_ends.OffsetForLeaderEpochResponse(
            topics=[
                epoch_ends.OffsetForLeaderTopicResult(
                    topic.topic, [self._epoch_end(topic.topic, asked) for asked in topic.partitions]
                )
                for topic in request.topics
            ]
        )

    def _ends(self, partitions: list[tuple[str, int, int]], level: int) -> dict[Replica, int]:
        """Return the end offsets of the partitions that this broker leads when the request arrives.
        A consumer that starts at the end must not miss records appended while its request waits."""
        ends = {}
        for name, number, _ in partitions:
            with suppress(ServiceError):
                replica = self._leaders.find(self._leaders.topic_id(name), number)
                ends[replica] = self._reader.end_offset(replica, kafka_isolation(level))
        return ends

    async def _wait_for(self, partitions: list[tuple[str, int, int]]) -> None:
        leaders = self._leaders
        await leaders.wait_for_leadership(
            lambda: any(
                leaders.is_coming(leaders.topic_id(name), number, epoch)
                for name, number, epoch in partitions
            )
        )

    async def _offset(
        self,
        topic: str,
        asked: list_offsets.ListOffsetsPartition,
        level: int,
        ends: dict[Replica, int],
        call: Call,
    ) -> list_offsets.ListOffsetsPartitionResponse:
        await asyncio.sleep(0)  # A request may list thousands of partitions.
        result = list_offsets.ListOffsetsPartitionResponse(asked.partition_index)
        try:
            isolation = kafka_isolation(level)
            replica = self._leaders.find(
                self._leaders.topic_id(topic), asked.partition_index, asked.current_leader_epoch
            )
            result.offset, result.timestamp = await self._look_up(
                replica, isolation, asked.timestamp, ends
            )
        except ServiceError as error:
            self._context.counters.errors["list_offsets", error.reason] += 1
            result.error_code = partition_code(error)
            too_old = call.version < _FIRST_WITH_OFFSET_NOT_AVAILABLE
            if too_old and result.error_code == ErrorCode.OFFSET_NOT_AVAILABLE:
                result.error_code = ErrorCode.NOT_LEADER_OR_FOLLOWER
        else:
            epoch = replica.log.epochs.epoch_of(result.offset)
            result.leader_epoch = -1 if epoch is None else epoch
        return result

    async def _look_up(
        self, replica: Replica, isolation: Isolation, time: int, ends: dict[Replica, int]
    ) -> tuple[int, int]:
        """Return the offset and the timestamp, or -1 for either. Raises ServiceError."""
        if time == _LATEST_TIERED:  # The offset of the last archived record (KIP-1005).
            pointer = self._context.cluster.image.archive.pointer(*replica.log.key)
            return (pointer.end_offset - 1 if pointer and pointer.segment_count else -1), -1
        if time == _EARLIEST_LOCAL:
            return replica.log.local_start_offset, -1
        if time == _EARLIEST:
            return replica.log.start_offset, -1
        if time == _LATEST:
            on_arrival = ends.get(replica, 0)
            return self._reader.latest_offset_on_arrival(replica, isolation, on_arrival), -1
        latest_offset = self._reader.latest_offset(replica, isolation)
        if time == _NEWEST_TIME:
            found = await self._reader.find_max_timestamp(replica, latest_offset)
        elif time >= 0:
            found = await self._reader.find_by_timestamp(replica, time, latest_offset)
        else:  # The other special values belong to later versions.
            return -1, -1
        self._context.check_session()
        return (-1, -1) if found is None else (found.offset, found.timestamp_ms)

    def _epoch_end(
        self, topic: str, asked: epoch_ends.OffsetForLeaderPartition
    ) -> epoch_ends.EpochEndOffset:
        result = epoch_ends.EpochEndOffset(partition=asked.partition)
        try:
            replica = self._leaders.find(
                self._leaders.topic_id(topic), asked.partition, asked.current_leader_epoch
            )
        except ServiceError as error:
            result.error_code = partition_code(error)
            return result
        if 0 <= asked.leader_epoch <= replica.state.leader_epoch:
            log = replica.log
            end = log.epochs.end_of(asked.leader_epoch, log.end_offset)
            # An epoch that is older than all known ones has no records here.
            result.leader_epoch, result.end_offset = end or (asked.leader_epoch, log.start_offset)
        return result
