"""Lets the broker itself write and read an internal topic with one partition, as its leader."""

import asyncio
from collections.abc import AsyncIterator, Sequence

from millstream.record import build_batch, encode_records
from millstream.v1 import broker_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.fetch.local_subscription import LocalSubscription
from millstream_server.broker.produce.appender import Appender
from millstream_server.broker.produce.validation import parse_batches
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.state.appends import Append
from millstream_server.broker.state.isolation import grpc_isolation

_TIMEOUT_MS = 10_000


class InternalLog:
    """Implements ``LocalLog``."""

    def __init__(self, topic: str, replicas: Replicas, appender: Appender) -> None:
        self._topic = topic
        self._replicas = replicas
        self._appender = appender
        self._context = replicas.context

    def offsets(self) -> range:
        """Return the offsets of the committed records."""
        replica = self._replica()
        isolation = grpc_isolation(pb.ISOLATION_LEVEL_UNSPECIFIED)
        end_offset = self._replicas.reader.latest_offset(replica, isolation)
        return range(replica.log.start_offset, end_offset)

    def epochs(self) -> list[int]:
        """Return the leader epochs of the log."""
        return [entry.epoch for entry in self._replica().log.epochs.entries]

    async def read(self, offsets: range) -> AsyncIterator[list[pb.SubscribedRecord]]:
        """Yield committed records in portions."""
        request = pb.SubscribeRequest(
            start=pb.Position(offset=offsets.start), stop=pb.Position(offset=offsets.stop)
        )
        config = self._context.config
        reader = self._replicas.reader
        async for records in LocalSubscription(
            config, reader, [self._replica()], request
        ).batches():
            if isinstance(records, list):
                yield records

    async def append(
        self, records: Sequence[tuple[bytes | None, bytes | None]], leader_epoch: int | None
    ) -> None:
        """Append one batch. Like a marker, it skips the checks for producers."""
        self._appender.check_open()
        replica = self._replica()
        now_ms = self._context.clock.wall_ms()
        batch = build_batch(
            encode_records([value for _, value in records], [key for key, _ in records]),
            record_count=len(records),
            base_timestamp_ms=now_ms,
            max_timestamp_ms=now_ms,
        )
        outcome: asyncio.Future[ServiceError | None] = asyncio.get_running_loop().create_future()
        append = Append(
            self._topic_id(),
            0,
            (),
            pb.ACKS_ALL,
            _TIMEOUT_MS,
            self._context.loop_time(),
            lambda _, error: None if outcome.done() else outcome.set_result(error),
            leader_epoch,
            batches=parse_batches([batch]),
        )
        replica.check_append(append)
        replica.append(append)
        if (error := await outcome) is not None:
            raise error

    def _topic_id(self) -> bytes:
        topic = self._context.cluster.image.topic(self._topic)
        if topic is None or not topic.internal:
            raise ServiceError(Reason.LEADER_NOT_AVAILABLE, f"{self._topic} is not known yet")
        return topic.topic_id

    def _replica(self) -> Replica:
        return self._replicas.find(self._topic_id(), 0)
