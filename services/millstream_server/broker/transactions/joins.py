"""Asks the coordinator whether partitions belong to a producer's transaction (KIP-890)."""

import asyncio
from typing import NamedTuple

from msgspec import Struct

from millstream.v1 import transaction_service_pb2 as public_pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import transaction_services_pb2 as pb
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.state.appends import Append, Join
from millstream_server.cluster.transactions.coordinators import TransactionCoordinators

# The errors that are about the transaction. Any other error means that the coordinator is in
# trouble.
_ABOUT_THE_TRANSACTION = frozenset(
    {
        Reason.CONCURRENT_TRANSACTIONS,
        Reason.INVALID_PRODUCER_EPOCH,
        Reason.INVALID_PRODUCER_ID_MAPPING,
        Reason.INVALID_REQUEST,
        Reason.INVALID_TRANSACTION_STATE,
        Reason.PRODUCER_FENCED,
        Reason.TRANSACTION_ABORTED,
    }
)


class _Producer(NamedTuple):
    transactional_id: str
    producer_id: int
    epoch: int
    # Kafka's clients add partitions to their transaction themselves.
    verify_only: bool


class _JoinCall(Struct):
    join: Join
    timeout_ms: int
    partitions: dict[tuple[bytes, int], None] = {}


class TransactionJoiner:
    """Makes one call for all partitions that a producer joins in an event loop iteration."""

    def __init__(self, context: BrokerContext, coordinators: TransactionCoordinators) -> None:
        self._context = context
        self._coordinators = coordinators
        # The calls that have not been sent yet.
        self._collecting: dict[_Producer, _JoinCall] = {}
        self._tasks: dict[asyncio.Task[None], Join] = {}

    def begin(self, append: Append) -> Join:
        """Add the partition of an append to the next call for its producer."""
        header = append.batches[0].header
        config = self._context.config
        producer = _Producer(
            append.transactional_id, header.producer_id, header.producer_epoch, append.from_kafka
        )
        call = self._collecting.get(producer)
        if call is None:
            timeout_ms = append.timeout_ms or config.produce_timeout_ms
            call = _JoinCall(Join(), min(timeout_ms, config.produce_timeout_ms_max))
            self._collecting[producer] = call
            task = asyncio.create_task(self._send(producer, call), name="broker-joins-transaction")
            self._tasks[task] = call.join
            task.add_done_callback(self._finished)
        call.partitions[append.topic_id, append.partition] = None
        return call.join

    async def close(self) -> None:
        """Fail the calls in flight, and close the connections."""
        while tasks := tuple(self._tasks):
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
            self._collecting.clear()  # A task that was cancelled before it began leaves its call.
        await self._coordinators.close()

    async def _send(self, producer: _Producer, call: _JoinCall) -> None:
        del self._collecting[producer]
        request = pb.JoinTransactionRequest(
            transactional_id=producer.transactional_id,
            producer=public_pb.ProducerEpoch(
                producer_id=producer.producer_id, epoch=producer.epoch
            ),
            partitions=[
                pb.PartitionKey(topic_id=topic_id, partition=number)
                for topic_id, number in call.partitions
            ],
            verify_only=producer.verify_only,
        )
        try:
            async with asyncio.timeout(call.timeout_ms / 1000):
                call.join.number = await self._coordinators.join(request)
        except TimeoutError:
            call.join.error = _unavailable(f"no response within {call.timeout_ms} ms")
        except ServiceError as error:
            call.join.error = _for_producer(error)

    def _finished(self, task: asyncio.Task[None]) -> None:
        join = self._tasks.pop(task)
        if task.cancelled():
            join.error = ServiceError(
                Reason.NODE_SHUTTING_DOWN, "the broker is stopping", indeterminate=False
            )
        elif (bug := task.exception()) is not None:
            text = f"{type(bug).__name__}: {bug}"
            join.error = ServiceError(Reason.INTERNAL, text, indeterminate=False)
        join.finish()


def _for_producer(error: ServiceError) -> ServiceError:
    """Convert the error of a call. It is always definite, because nothing was appended."""
    if error.reason not in _ABOUT_THE_TRANSACTION:
        return _unavailable(str(error))
    return ServiceError(
        error.reason, error.message, indeterminate=False, retry_after_ms=error.retry_after_ms
    )


def _unavailable(cause: str) -> ServiceError:
    """Kafka uses the same reason, because every producer retries it at the same leader."""
    return ServiceError(
        Reason.NOT_ENOUGH_REPLICAS,
        f"the transaction coordinator has not confirmed the transaction: {cause}",
    )
