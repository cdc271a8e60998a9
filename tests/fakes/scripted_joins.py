"""Plays the transaction coordinator for real brokers: it responds to joins, and sends markers."""

import asyncio

from millstream.record.batch import ATTRIBUTE_TRANSACTIONAL
from millstream.v1 import broker_service_pb2 as broker_pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import transaction_services_pb2 as pb
from millstream_protocol.v1.transaction_services_pb2_grpc import MarkerServiceStub
from tests.fakes.broker_node import BrokerNode, batch_of, produce_request

PRODUCER_ID = 7


class ScriptedJoins:
    """Responds to every join with ``result``, as soon as ``may_respond`` is set."""

    def __init__(self) -> None:
        self.requests: list[pb.JoinTransactionRequest] = []
        self.result: int | ServiceError = 1
        self.may_respond = asyncio.Event()
        self.may_respond.set()

    async def join(self, request: pb.JoinTransactionRequest) -> int:
        """See ``TransactionCoordinators``."""
        self.requests.append(request)
        await self.may_respond.wait()
        if isinstance(self.result, ServiceError):
            raise self.result
        return self.result


def in_transaction(
    topic_id: bytes, sequence: int = 0, *, epoch: int = 0, partitions: int = 1, timeout_ms: int = 0
) -> broker_pb.ProduceRequest:
    """A request with one transactional record for each of the first partitions."""
    batch = batch_of(
        b"value",
        attributes=ATTRIBUTE_TRANSACTIONAL,
        producer_id=PRODUCER_ID,
        producer_epoch=epoch,
        base_sequence=sequence,
    )
    request = broker_pb.ProduceRequest(transactional_id="orders")
    for number in range(partitions):
        request.MergeFrom(produce_request(topic_id, batch, partition=number, timeout_ms=timeout_ms))
    return request


async def produce(node: BrokerNode, *requests: broker_pb.ProduceRequest) -> list[int | Reason]:
    """Send requests without waiting in between, and return each base offset or error."""
    found: list[int | Reason] = []
    async for response in node.stub.Produce(iter(requests)):
        found += [
            Reason.of_number(one.error) if one.error else one.base_offset
            for one in response.results
        ]
    return found


async def write_marker(
    node: BrokerNode,
    topic_id: bytes,
    number: int,
    *,
    committed: bool = False,
    epoch: int = 0,
    hanging_at: int | None = None,
    producer_id: int = PRODUCER_ID,
) -> Reason | None:
    """Write a marker to partition 0, and return its error."""
    request = pb.WriteMarkersRequest(
        outcome=pb.TransactionOutcome(
            producer_id=producer_id, producer_epoch=epoch, number=number, committed=committed
        ),
        partitions=[pb.PartitionKey(topic_id=topic_id)],
        hanging_start_offset=hanging_at,
    )
    [result] = (await MarkerServiceStub(node.channel).WriteMarkers(request)).results
    return Reason.of_number(result.error) if result.error else None
