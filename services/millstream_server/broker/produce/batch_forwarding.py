"""Forwards finished batches to the leader of their partition, in a `Produce` stream of one request.

A forwarded `Publish` would make both brokers handle each record separately.
"""

from typing import Any

import grpc

from millstream.record.wire import RawProducePartition, RawProduceRequest
from millstream.v1 import broker_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.rejected_records import RejectedRecordsError
from millstream_server.runtime.rpc.callers import CHECKED_LINES, Caller
from millstream_server.runtime.rpc.errors import error_of
from millstream_server.runtime.rpc.forwarding import call_options

_PRODUCE = "/millstream.v1.BrokerService/Produce"


async def forward_batches(
    channel: grpc.aio.Channel,
    topic_id: bytes,
    partition: int,
    batches: list[bytes],
    caller: Caller,
    timeout_s: float,
) -> int:
    """Append batches on behalf of a client, and wait for the ISR. Returns the number of records
    that policies have dropped. Raises ServiceError."""
    entry = RawProducePartition(topic_id=topic_id, partition=partition, batches=batches)
    request = RawProduceRequest(acks=pb.ACKS_ALL, partitions=[entry])
    produce: Any = channel.stream_stream(
        _PRODUCE,
        request_serializer=RawProduceRequest.SerializeToString,
        response_deserializer=pb.ProduceResponse.FromString,
    )
    options = call_options(caller, timeout_s)
    options["metadata"] += ((CHECKED_LINES, "1" if caller.has_checked_lines else "0"),)
    call = produce([request], **options)
    results: list[pb.ProduceResult] = []
    try:
        async for response in call:
            results += response.results
    except grpc.RpcError as error:
        if not results:  # Otherwise the outcome is known, and a retry could duplicate the batches.
            raise error_of(error, with_address=not caller.listener.name) from None
    if not results:
        raise ServiceError(Reason.UNAVAILABLE, "the leader ended the stream without a result")
    [result] = results
    if result.rejected_records:
        raise RejectedRecordsError(result.message, result.rejected_records[:])
    if result.error:
        raise ServiceError(
            Reason.of_number(result.error),
            result.message,
            indeterminate=result.indeterminate,
            retry_after_ms=result.retry_after_ms,
        )
    return result.dropped_records
