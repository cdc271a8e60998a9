"""InitProducerId: ids for idempotent producers, from the same counter as over gRPC."""

import structlog

from millstream.v1 import metadata_service_pb2 as public
from millstream_protocol.errors import ServiceError
from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_protocol.shortening import shortened
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.kafka.protocol.messages.init_producer_id import (
    InitProducerIdRequest,
    InitProducerIdResponse,
)
from millstream_server.kafka.protocol.route import Call

_log = structlog.get_logger()
_TIMEOUT_MS = 5_000
_NONE = -1


async def init_producer_id(
    plane: MetadataPlane, request: InitProducerIdRequest, call: Call
) -> InitProducerIdResponse:
    """Return a new id, even if the producer has one. In Kafka, only a transactional producer keeps
    its id."""
    if request.transactional_id is not None:
        _log.warning(
            "refused a Kafka producer: transactions are not supported",
            action="leave transactional.id unset",
            transactional_id=shortened(request.transactional_id),
            client_id=shortened(call.client_id),
            host=call.host,
        )
        # After most other errors librdkafka retries until its timeout expires.
        return _refusal(ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED)
    if (request.producer_id == _NONE) != (request.producer_epoch == _NONE):
        return _refusal(ErrorCode.INVALID_REQUEST)
    # Kafka returns this error while it waits for ids from its controller. Clients retry.
    later = _refusal(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)
    if not plane.in_touch():
        return later
    write = pb.ExecuteRequest(allocate_producer_id=public.AllocateProducerIdRequest())
    try:
        response = await plane.execute(write, timeout_ms=_TIMEOUT_MS, caller=call.caller)
        given = response.allocate_producer_id
    except ServiceError:
        return later
    return InitProducerIdResponse(
        producer_id=given.producer_id, producer_epoch=given.producer_epoch
    )


def _refusal(code: ErrorCode) -> InitProducerIdResponse:
    return InitProducerIdResponse(error_code=code, producer_id=_NONE, producer_epoch=_NONE)
