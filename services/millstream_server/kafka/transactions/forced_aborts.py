"""WriteTxnMarkers, with which ``kafka-transactions abort`` ends a transaction (KIP-664).

Kafka writes the marker to the one partition, so the producer can still commit the rest of its
transaction. Millstream does that only for a hanging transaction. If a coordinator has the
transaction open, the coordinator aborts all of it.
"""

import asyncio
from collections.abc import Iterable

from millstream.v1 import transaction_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.cluster.serving.watch_streams import out_of_touch
from millstream_server.cluster.transactions.coordinators import TransactionCoordinators
from millstream_server.cluster.transactions.hanging import HangingTransactions
from millstream_server.kafka.protocol.messages.write_txn_markers import (
    WritableTxnMarker,
    WritableTxnMarkerPartitionResult,
    WritableTxnMarkerResult,
    WritableTxnMarkerTopicResult,
    WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
)
from millstream_server.kafka.protocol.route import Call
from millstream_server.kafka.transactions.errors import may_retry
from millstream_server.kafka.transactions.producers import producer_epoch
from millstream_server.runtime.rpc.audit import AuditLine, clipped


class ForcedAborts:
    """Serves WriteTxnMarkers on every node, whichever node leads the partition."""

    def __init__(
        self,
        plane: MetadataPlane,
        coordinators: TransactionCoordinators,
        hanging: HangingTransactions,
    ) -> None:
        self._plane = plane
        self._coordinators = coordinators
        self._hanging = hanging

    async def write_markers(
        self, request: WriteTxnMarkersRequest, call: Call
    ) -> WriteTxnMarkersResponse:
        """Serve WriteTxnMarkers."""
        codes = [
            await self._audited(marker, topic.name, number, call)
            for marker in request.markers
            for topic in marker.topics
            for number in topic.partition_indexes
        ]
        return markers_response(request, codes)

    async def _audited(
        self, marker: WritableTxnMarker, topic: str, number: int, call: Call
    ) -> ErrorCode:
        await asyncio.sleep(0)  # thousands of partitions may be rejected without any waiting
        fields = {"topic": clipped(topic), "partition": number, "producer_id": marker.producer_id}
        try:
            with AuditLine("AbortTransaction", call.caller, fields, bytes.hex) as line:
                await self._abort(marker, topic, number, line)
        except ServiceError as error:
            code = error.reason.kafka_code
            if may_retry(error) and code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                # Admin clients retry this request only after the errors of a partition leader.
                return ErrorCode.NOT_LEADER_OR_FOLLOWER
            return code
        return ErrorCode.NONE

    async def _abort(
        self, marker: WritableTxnMarker, topic: str, number: int, line: AuditLine
    ) -> None:
        if marker.transaction_result:
            raise ServiceError(Reason.INVALID_REQUEST, "only its producer can commit a transaction")
        producer = producer_epoch(marker.producer_id, marker.producer_epoch)
        if not self._plane.in_touch():  # After a freeze, another transaction may be open.
            raise out_of_touch()
        filters = pb.ListTransactionsRequest(producer_ids=[producer.producer_id])
        for found in await self._coordinators.list(filters):
            if not any(
                (partition.topic, partition.partition) == (topic, number)
                for partition in found.partitions
            ):
                continue
            line.add({"transactional_id": clipped(found.transactional_id)})
            if found.state == pb.TRANSACTION_STATE_PREPARE_ABORT:
                return
            if found.state == pb.TRANSACTION_STATE_ONGOING:
                if found.producer != producer:
                    raise ServiceError(
                        Reason.INVALID_PRODUCER_EPOCH,
                        f"the open transaction has the epoch {found.producer.epoch}",
                    )
                await self._coordinators.abort_listed(found)
                return
        await self._hanging.abort_by_producer(topic, number, producer)


def markers_response(
    request: WriteTxnMarkersRequest, codes: Iterable[ErrorCode]
) -> WriteTxnMarkersResponse:
    """Return the response with one code for each partition, in the order of the request."""
    code = iter(codes)

    def of_topic(name: str, numbers: Iterable[int]) -> WritableTxnMarkerTopicResult:
        results = [WritableTxnMarkerPartitionResult(number, next(code)) for number in numbers]
        return WritableTxnMarkerTopicResult(name, results)

    return WriteTxnMarkersResponse(
        [
            WritableTxnMarkerResult(
                marker.producer_id,
                [of_topic(topic.name, topic.partition_indexes) for topic in marker.topics],
            )
            for marker in request.markers
        ]
    )
