"""Allocates the ids of idempotent producers, from the same counter as over gRPC."""

from millstream.v1 import metadata_service_pb2 as public
from millstream_protocol.errors import ServiceError
from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.kafka.protocol.messages.init_producer_id import InitProducerIdResponse
from millstream_server.kafka.protocol.route import Call

_TIMEOUT_MS = 5_000
#: The id and the epoch of a producer that has none.
NONE = -1


async def allocate(plane: MetadataPlane, call: Call) -> InitProducerIdResponse:
    """Return a new id, even if the producer has one. In Kafka, only a transactional producer keeps
    its id."""
    # Kafka returns this error while it waits for ids from its controller. Clients retry.
    later = no_id(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)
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


def no_id(code: ErrorCode) -> InitProducerIdResponse:
    """Return the response to a failed InitProducerId."""
    return InitProducerIdResponse(error_code=code, producer_id=NONE, producer_epoch=NONE)
