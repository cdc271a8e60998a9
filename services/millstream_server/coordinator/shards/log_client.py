"""Writes and reads the shards' logs through ``BrokerService`` of the partitions' leaders.

The leader's address comes from the image whenever a link is opened. After a change of leader, the
former leader closes the link or rejects writes, and the next attempt connects to the new leader.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from typing import Any

import grpc

from millstream.record.wire import RawFetchResponse, RawProducePartition, RawProduceRequest
from millstream.v1 import broker_service_pb2 as pb
from millstream_metadata.image import Image
from millstream_protocol.errors import Reason
from millstream_server.coordinator.shards.config import ShardConfig
from millstream_server.coordinator.shards.log_interfaces import (
    LogChunk,
    LogUnavailable,
    ShardLog,
    WriteAnswer,
    WriteLink,
)
from millstream_server.runtime.network.channels import NodeChannels

_SERVICE = "/millstream.v1.BrokerService/"
_READ_TIMEOUT_S = 10.0
# A shard needs up to two streams, and a server accepts a thousand on a connection.
_SHARDS_PER_CONNECTION = 400


class BrokerChannels:
    """Connections to the brokers that lead partitions.

    A shard keeps one stream open for writes, and a second one during replay. A connection carries a
    thousand streams; further ones wait without an error. So each connection is shared by a limited
    number of shards.
    """

    def __init__(self, connect: Callable[[], NodeChannels]) -> None:
        """``connect`` returns connections that are not shared with other callers."""
        self._connect = connect
        self._plain = connect()
        self._of_shards: dict[int, NodeChannels] = {}

    def leader(self, image: Image, topic_id: bytes, number: int) -> tuple[int, grpc.aio.Channel]:
        """Node id of a partition's leader and the channel to it, for unary calls. Raises
        LogUnavailable."""
        return self._to_leader(self._plain, image, topic_id, number)

    def shard_leader(self, image: Image, topic_id: bytes, shard: int) -> grpc.aio.Channel:
        """The channel to the leader of a shard's partition, for streams. Raises LogUnavailable."""
        group = shard // _SHARDS_PER_CONNECTION
        if group not in self._of_shards:
            self._of_shards[group] = self._connect()
        return self._to_leader(self._of_shards[group], image, topic_id, shard)[1]

    def _to_leader(
        self, channels: NodeChannels, image: Image, topic_id: bytes, number: int
    ) -> tuple[int, grpc.aio.Channel]:
        partition = image.partition(topic_id, number)
        if partition is None:
            raise LogUnavailable("the partition is not known yet")
        node = image.node(partition.leader_id)
        if node is None:
            raise LogUnavailable("the partition currently has no leader")
        return node.node_id, channels.to(node.node_id, node.address)

    async def close(self) -> None:
        """Close all connections; their calls fail."""
        every = (self._plain, *self._of_shards.values())
        await asyncio.gather(*(channels.close() for channels in every))


class BrokerShardLogs:
    """Implements ``ShardLogs`` with the partitions of one topic."""

    def __init__(
        self, topic: str, image: Callable[[], Image], channels: BrokerChannels, config: ShardConfig
    ) -> None:
        self._topic = topic
        self._image = image
        self._channels = channels
        self._config = config

    def shard(self, number: int) -> ShardLog:
        """Return the log of one shard."""
        return _BrokerShardLog(self._topic, number, self._image, self._channels, self._config)

    async def close(self) -> None:
        """Close all connections."""
        await self._channels.close()


class _BrokerShardLog:
    def __init__(
        self,
        topic: str,
        number: int,
        image: Callable[[], Image],
        channels: BrokerChannels,
        config: ShardConfig,
    ) -> None:
        self._number = number
        self._topic = topic
        self._image = image
        self._channels = channels
        self._config = config

    async def connect(self) -> WriteLink:
        topic_id, channel = self._leader()
        call: Any = channel.stream_stream(
            _SERVICE + "Produce",
            request_serializer=lambda request: request.SerializeToString(),
            response_deserializer=pb.ProduceResponse.FromString,
        )()
        return _BrokerLink(call, topic_id, self._number, self._config.write_timeout_ms)

    async def read(self, offset: int) -> AsyncIterator[LogChunk]:
        topic_id, channel = self._leader()
        call: Any = channel.stream_stream(
            _SERVICE + "Fetch",
            request_serializer=pb.FetchRequest.SerializeToString,
            response_deserializer=RawFetchResponse.FromString,
        )()
        try:
            credit = self._config.replay_credit_bytes
            await call.write(self._position(topic_id, offset, credit))
            while True:
                async with asyncio.timeout(_READ_TIMEOUT_S):
                    response = await call.read()
                if response is grpc.aio.EOF:
                    raise LogUnavailable("the leader closed the fetch stream")
                for entry in response.partitions:
                    if entry.error and Reason.of_number(entry.error) == Reason.OFFSET_OUT_OF_RANGE:
                        if entry.log_start_offset <= offset:
                            raise LogUnavailable(entry.message)
                        offset = entry.log_start_offset
                        await call.write(self._position(topic_id, offset, 0))
                        continue
                    if entry.error:
                        raise LogUnavailable(f"{Reason.of_number(entry.error)}: {entry.message}")
                    yield LogChunk(entry.batches, entry.high_watermark, entry.log_start_offset)
                    used = sum(map(len, entry.batches))
                    if used:
                        await call.write(pb.FetchRequest(credit_bytes=used))
        except (grpc.RpcError, asyncio.InvalidStateError) as error:
            raise LogUnavailable(_details(error)) from None
        except TimeoutError:
            raise LogUnavailable("the leader does not respond") from None
        finally:
            call.cancel()

    def _leader(self) -> tuple[bytes, grpc.aio.Channel]:
        image = self._image()
        topic_id = image.topic_ids.get(self._topic)
        if topic_id is None:
            raise LogUnavailable(f"{self._topic} is not known yet")
        return topic_id, self._channels.shard_leader(image, topic_id, self._number)

    def _position(self, topic_id: bytes, offset: int, credit: int) -> pb.FetchRequest:
        position = pb.FetchPosition(
            topic_id=topic_id, partition=self._number, token=1, offset=offset
        )
        return pb.FetchRequest(positions=[position], credit_bytes=credit)


class _BrokerLink:
    def __init__(self, call: Any, topic_id: bytes, partition: int, timeout_ms: int) -> None:
        self._call = call
        self._topic_id = topic_id
        self._partition = partition
        self._timeout_ms = timeout_ms
        self._aborted = False

    async def send(self, number: int, batch: bytes) -> None:
        entry = RawProducePartition(
            topic_id=self._topic_id, partition=self._partition, batches=[batch]
        )
        request = RawProduceRequest(
            correlation_id=number,
            acks=pb.ACKS_ALL,
            timeout_ms=self._timeout_ms,
            partitions=[entry],
        )
        try:
            await self._call.write(request)
        except (grpc.RpcError, asyncio.InvalidStateError) as error:
            raise LogUnavailable(_details(error)) from None
        except asyncio.CancelledError:
            self._raise_if_aborted()
            raise

    async def receive(self) -> Sequence[WriteAnswer]:
        try:
            response = await self._call.read()
        except (grpc.RpcError, asyncio.InvalidStateError) as error:
            raise LogUnavailable(_details(error)) from None
        except asyncio.CancelledError:
            self._raise_if_aborted()
            raise
        if response is grpc.aio.EOF:
            raise LogUnavailable("the leader closed the produce stream")
        return [
            WriteAnswer(
                result.correlation_id,
                Reason.of_number(result.error) if result.error else "",
                result.message,
            )
            for result in response.results
        ]

    def abort(self) -> None:
        self._aborted = True
        self._call.cancel()

    def _raise_if_aborted(self) -> None:
        # grpc.aio reports a call cancelled here as if the reading task had been cancelled.
        if self._aborted:
            raise LogUnavailable("the link was closed") from None


def _details(error: BaseException) -> str:
    details = getattr(error, "details", None)
    return str(details() if callable(details) else error) or type(error).__name__
