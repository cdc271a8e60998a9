"""The handlers and rows of `MarkerService`, the only way in which markers are written."""

import asyncio

from millstream.v1 import broker_service_pb2 as broker_pb
from millstream.v1 import transaction_service_pb2 as public_pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import transaction_services_pb2 as pb
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.state.appends import Append
from millstream_server.runtime.rpc.access import CLUSTER, Operation, always
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.rows import MethodRow, ServiceRows
from millstream_server.storage.model.markers import Marker

_SIGNED_MAX = (1 << 63) - 1


class MarkerServicer:
    """Ends and lists the transactions in the partitions that this broker leads."""

    def __init__(self, replicas: Replicas) -> None:
        self._replicas = replicas
        self._context = replicas.context

    async def write_markers(
        self, request: pb.WriteMarkersRequest, caller: Caller
    ) -> pb.WriteMarkersResponse:
        """Append the marker to each partition, and wait until the ISR has synced it."""
        _check_request(request)
        results = [self._write(request, key) for key in request.partitions]
        return pb.WriteMarkersResponse(results=[await result for result in results])

    def _write(
        self, request: pb.WriteMarkersRequest, key: pb.PartitionKey
    ) -> asyncio.Future[pb.MarkerResult]:
        result: asyncio.Future[pb.MarkerResult] = asyncio.get_running_loop().create_future()

        def done(_: Append, error: ServiceError | None) -> None:
            if result.done():  # The call was cancelled.
                return
            if error is None:
                result.set_result(pb.MarkerResult())
            else:
                result.set_result(pb.MarkerResult(error=error.reason.number, message=error.message))

        now_s = self._context.loop_time()
        append = Append(key.topic_id, key.partition, (), broker_pb.ACKS_ALL, 0, now_s, done)
        try:
            replica = self._replicas.find_any(key.topic_id, key.partition)
            if replica.internal:
                raise ServiceError(
                    Reason.INTERNAL_TOPIC, f"{replica.state.topic} cannot be part of a transaction"
                )
            replica.check_append(append)
            if request.HasField("hanging_start_offset"):
                replica.append_marker(append, _abort_of_hanging(replica, request))
            else:
                _end_transaction(replica, append, request.outcome)
        except ServiceError as error:
            done(append, error)
        return result

    async def list_open_transactions(
        self, request: pb.ListOpenTransactionsRequest, caller: Caller
    ) -> pb.ListOpenTransactionsResponse:
        """List the transactions that have no marker in this leader's logs."""
        self._context.check_session()
        response = pb.ListOpenTransactionsResponse()
        for key in request.partitions:
            replica = self._replicas.find(key.topic_id, key.partition)
            if replica.log.unstable.starts:
                response.transactions.extend(_open_transactions(replica))
        return response


def _check_request(request: pb.WriteMarkersRequest) -> None:
    outcome = request.outcome
    problem = ""
    if not 0 < outcome.producer_id <= _SIGNED_MAX:
        problem = f"outcome.producer_id {outcome.producer_id} is out of range"
    elif request.HasField("hanging_start_offset"):
        if outcome.committed or len(request.partitions) != 1:
            problem = "hanging_start_offset: only an abort in one partition is allowed"
    elif not 0 < outcome.number <= _SIGNED_MAX:
        problem = f"outcome.number {outcome.number} is out of range"
    if problem:
        raise ServiceError(Reason.INVALID_REQUEST, problem)


def _end_transaction(replica: Replica, append: Append, outcome: pb.TransactionOutcome) -> None:
    """Append the marker, unless it is a duplicate or is late. In that case, wait for the marker
    that the log already has."""
    marker = Marker(outcome.producer_id, outcome.producer_epoch, outcome.number, outcome.committed)
    state = replica.log.producers.get(marker.producer_id)
    if state is not None and state.has_outlived(marker):
        replica.await_offset(append, -1 if state.marker is None else state.marker.offset)
    else:
        replica.append_marker(append, marker)


def _abort_of_hanging(replica: Replica, request: pb.WriteMarkersRequest) -> Marker:
    """Return a marker that changes neither the producer's epoch nor the number of its last
    transaction, because only its coordinator may advance them. Raises ServiceError."""
    producer_id = request.outcome.producer_id
    start_offset = request.hanging_start_offset
    state = replica.log.producers.get(producer_id)
    if state is None or state.open is None or state.open.start_offset != start_offset:
        raise ServiceError(
            Reason.INVALID_TRANSACTION_STATE,
            f"producer {producer_id} has no open transaction that starts at offset {start_offset}",
        )
    return Marker(producer_id, state.epoch, state.ended_number, committed=False)


def _open_transactions(replica: Replica) -> list[public_pb.OpenTransaction]:
    own = replica.state
    partition = public_pb.TransactionPartition(
        topic=own.topic, topic_id=own.topic_id, partition=own.number
    )
    return [
        public_pb.OpenTransaction(
            partition=partition,
            producer=public_pb.ProducerEpoch(producer_id=producer_id, epoch=state.epoch),
            start_offset=state.open.start_offset,
            start_timestamp_ms=state.open.start_timestamp_ms,
        )
        for producer_id, state in replica.log.producers
        if state.open is not None
    ]


MARKER_SERVICE = ServiceRows(
    pb.DESCRIPTOR.services_by_name["MarkerService"],
    MethodRow(
        "WriteMarkers", MarkerServicer.write_markers, Operation.CLUSTER_ACTION, always(CLUSTER)
    ),
    MethodRow(
        "ListOpenTransactions",
        MarkerServicer.list_open_transactions,
        Operation.CLUSTER_ACTION,
        always(CLUSTER),
    ),
)
