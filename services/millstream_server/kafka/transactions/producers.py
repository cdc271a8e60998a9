"""The requests of a transactional producer: InitProducerId, AddPartitionsToTxn, AddOffsetsToTxn and
EndTxn.

Kafka's clients use the protocol from before KIP-890 part 2. They add each partition and group
explicitly, and keep their epoch from one transaction to the next.
"""

from collections.abc import Callable

import structlog

from millstream.v1 import transaction_service_pb2 as public_pb
from millstream_metadata.image import Image
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_protocol.shortening import shortened
from millstream_protocol.v1 import transaction_services_pb2 as pb
from millstream_server.cluster.coordinators import check_group_id
from millstream_server.cluster.fresh_images import FreshImages
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.cluster.topic_lookup import lacks_any
from millstream_server.kafka.protocol.messages.add_offsets_to_txn import (
    AddOffsetsToTxnRequest,
    AddOffsetsToTxnResponse,
)
from millstream_server.kafka.protocol.messages.add_partitions_to_txn import (
    AddPartitionsToTxnPartitionResult,
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse,
    AddPartitionsToTxnTopicResult,
)
from millstream_server.kafka.protocol.messages.end_txn import EndTxnRequest, EndTxnResponse
from millstream_server.kafka.protocol.messages.init_producer_id import (
    InitProducerIdRequest,
    InitProducerIdResponse,
)
from millstream_server.kafka.protocol.route import Call
from millstream_server.kafka.transactions.errors import code_for, may_retry
from millstream_server.kafka.transactions.local_coordinator import LocalCoordinator
from millstream_server.kafka.transactions.producer_ids import NONE, allocate, no_id

_log = structlog.get_logger()
# The first versions that know the error PRODUCER_FENCED (KIP-588).
_INIT_KNOWS_FENCED = 4
_OTHERS_KNOW_FENCED = 2


class Producers:
    """Serves the producers of the transactional ids that this node coordinates."""

    def __init__(
        self, plane: MetadataPlane, images: FreshImages, coordinator: LocalCoordinator
    ) -> None:
        self._plane = plane
        self._images = images
        self._coordinator = coordinator

    async def init(self, request: InitProducerIdRequest, call: Call) -> InitProducerIdResponse:
        """Serve InitProducerId. A running producer sends its id and its epoch (KIP-360)."""
        if (request.producer_id == NONE) != (request.producer_epoch == NONE):
            return no_id(ErrorCode.INVALID_REQUEST)
        if request.transactional_id is None:
            return await allocate(self._plane, call)
        grpc_request = public_pb.InitTransactionsRequest(
            transactional_id=request.transactional_id,
            timeout_ms=max(request.transaction_timeout_ms, 0),
        )
        try:
            if request.producer_id != NONE:
                grpc_request.current.CopyFrom(
                    producer_epoch(request.producer_id, request.producer_epoch)
                )
            response = await self._coordinator.call(
                "InitProducer", grpc_request.transactional_id, grpc_request
            )
        except ServiceError as error:
            if not may_retry(error):  # The response has no field for the reason.
                _log.warning(
                    "rejected a transactional Kafka producer",
                    reason=error.message,
                    transactional_id=shortened(request.transactional_id),
                    client_id=shortened(call.client_id),
                    host=call.host,
                )
            return no_id(code_for(error, knows_producer_fenced=call.version >= _INIT_KNOWS_FENCED))
        given = response.producer
        return InitProducerIdResponse(producer_id=given.producer_id, producer_epoch=given.epoch)

    async def add_partitions(
        self, request: AddPartitionsToTxnRequest, call: Call
    ) -> AddPartitionsToTxnResponse:
        """Serve AddPartitionsToTxn, which adds all of its partitions or none."""
        named = [(topic.name, topic.partitions) for topic in request.v3_and_below_topics]
        if lacks_any(self._plane.image, named):
            await self._images.catch_up()
        image = self._plane.image
        wanted = dict.fromkeys((name, number) for name, numbers in named for number in numbers)
        if problems := {
            partition: code for partition in wanted if (code := _problem(image, *partition))
        }:
            return partitions_response(
                request,
                lambda *partition: problems.get(partition, ErrorCode.OPERATION_NOT_ATTEMPTED),
            )
        code = ErrorCode.NONE
        if wanted:  # An empty request must not open a transaction.
            join = pb.JoinTransactionRequest(
                transactional_id=request.v3_and_below_transactional_id,
                partitions=[
                    pb.PartitionKey(topic_id=image.topic_ids[name], partition=number)
                    for name, number in wanted
                ],
            )
            code = await self._join(
                join, request.v3_and_below_producer_id, request.v3_and_below_producer_epoch, call
            )
        return partitions_response(request, lambda *_: code)

    async def add_offsets(
        self, request: AddOffsetsToTxnRequest, call: Call
    ) -> AddOffsetsToTxnResponse:
        """Serve AddOffsetsToTxn, which adds a group to the transaction."""
        try:
            check_group_id(request.group_id)
        except ServiceError as error:
            return AddOffsetsToTxnResponse(error_code=_code(error, call))
        join = pb.JoinTransactionRequest(
            transactional_id=request.transactional_id, group_id=request.group_id
        )
        code = await self._join(join, request.producer_id, request.producer_epoch, call)
        return AddOffsetsToTxnResponse(error_code=code)

    async def end(self, request: EndTxnRequest, call: Call) -> EndTxnResponse:
        """Serve EndTxn. The response follows the durable decision, and precedes the markers."""
        try:
            grpc_request = public_pb.EndTransactionRequest(
                transactional_id=request.transactional_id,
                producer=producer_epoch(request.producer_id, request.producer_epoch),
                commit=request.committed,
            )
            end = pb.EndRequest(request=grpc_request, keep_epoch=True)
            await self._coordinator.call("End", grpc_request.transactional_id, end)
        except ServiceError as error:
            return EndTxnResponse(error_code=_code(error, call))
        return EndTxnResponse()

    async def _join(
        self, join: pb.JoinTransactionRequest, producer_id: int, epoch: int, call: Call
    ) -> ErrorCode:
        try:
            join.producer.CopyFrom(producer_epoch(producer_id, epoch))
            await self._coordinator.call("Join", join.transactional_id, join)
        except ServiceError as error:
            return _code(error, call)
        return ErrorCode.NONE


def partitions_response(
    request: AddPartitionsToTxnRequest, code_of: Callable[[str, int], ErrorCode]
) -> AddPartitionsToTxnResponse:
    """Return the response with a code for each topic name and partition number of the request."""
    results = [
        AddPartitionsToTxnTopicResult(
            topic.name,
            [
                AddPartitionsToTxnPartitionResult(n, code_of(topic.name, n))
                for n in topic.partitions
            ],
        )
        for topic in request.v3_and_below_topics
    ]
    return AddPartitionsToTxnResponse(results_by_topic_v3_and_below=results)


def _problem(image: Image, name: str, number: int) -> ErrorCode:
    """Return the reason why a partition cannot join a transaction, or NONE."""
    topic = image.topic(name)
    if topic is None or not 0 <= number < len(topic.partitions):
        return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    return ErrorCode.TOPIC_AUTHORIZATION_FAILED if topic.internal else ErrorCode.NONE


def producer_epoch(producer_id: int, epoch: int) -> public_pb.ProducerEpoch:
    """Translate a request's id and epoch. Raises ServiceError if either is negative."""
    if producer_id < 0:
        raise ServiceError(Reason.INVALID_PRODUCER_ID_MAPPING, "the producer id is negative")
    if epoch < 0:
        raise ServiceError(Reason.INVALID_PRODUCER_EPOCH, "the producer epoch is negative")
    return public_pb.ProducerEpoch(producer_id=producer_id, epoch=epoch)


def _code(error: ServiceError, call: Call) -> ErrorCode:
    return code_for(error, knows_producer_fenced=call.version >= _OTHERS_KNOW_FENCED)
