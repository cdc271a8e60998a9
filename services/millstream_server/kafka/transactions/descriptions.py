"""DescribeTransactions and ListTransactions (KIP-664)."""

from collections.abc import Iterator

from millstream.v1 import transaction_service_pb2 as pb
from millstream_metadata.image import OFFSETS_TOPIC, Image
from millstream_protocol.errors import ServiceError
from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_server.cluster.coordinators import owner_of
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.cluster.transactions.coordinators import TransactionCoordinators
from millstream_server.cluster.transactions.shards import image_with_shards
from millstream_server.kafka.admin.listing import controller_id, listed_nodes
from millstream_server.kafka.port.entries import each
from millstream_server.kafka.protocol.messages import describe_transactions, list_transactions
from millstream_server.kafka.protocol.route import Call
from millstream_server.kafka.transactions.errors import code_for, may_retry
from millstream_server.runtime.rpc.access import GROUP, TOPIC, TRANSACTIONAL_ID, Access

_STATE_NAMES = {
    pb.TRANSACTION_STATE_EMPTY: "Empty",
    pb.TRANSACTION_STATE_ONGOING: "Ongoing",
    pb.TRANSACTION_STATE_PREPARE_COMMIT: "PrepareCommit",
    pb.TRANSACTION_STATE_PREPARE_ABORT: "PrepareAbort",
    pb.TRANSACTION_STATE_COMPLETE_COMMIT: "CompleteCommit",
    pb.TRANSACTION_STATE_COMPLETE_ABORT: "CompleteAbort",
}
# A filter may also name the two states that only Kafka's coordinator has.
_KNOWN_NAMES = frozenset({*_STATE_NAMES.values(), "Dead", "PrepareEpochFence"})
_NO_TIME = -1


class Descriptions:
    """Serves both requests on every node, whether or not it is a coordinator."""

    def __init__(
        self, plane: MetadataPlane, node_id: int, coordinators: TransactionCoordinators
    ) -> None:
        self._plane = plane
        self._node_id = node_id
        self._coordinators = coordinators

    async def describe(
        self, request: describe_transactions.DescribeTransactionsRequest, call: Call
    ) -> describe_transactions.DescribeTransactionsResponse:
        """Serve DescribeTransactions."""

        async def state_of(transactional_id: str) -> describe_transactions.TransactionState:
            try:
                found = await self._coordinators.describe(transactional_id)
            except ServiceError as error:
                return undescribed(transactional_id, code_for(error))
            return _described(found, self._plane.image, call.caller.access)

        states = await each(state_of, dict.fromkeys(request.transactional_ids))
        return describe_transactions.DescribeTransactionsResponse(transaction_states=states)

    async def list_own(
        self, request: list_transactions.ListTransactionsRequest, call: Call
    ) -> list_transactions.ListTransactionsResponse:
        """Serve ListTransactions. A client merges the responses of all nodes that Metadata lists,
        so each node responds with only its part."""
        unknown = [name for name in request.state_filters if name not in _KNOWN_NAMES]
        response = list_transactions.ListTransactionsResponse(unknown_state_filters=unknown)
        if (filters := _filters(request)) is None:
            return response
        found: list[pb.Transaction] = []
        try:
            if (image := await image_with_shards(self._plane)) is not None:
                for owner_id in owners_listed_by(self._node_id, image, call.listener):
                    found += await self._coordinators.list(filters, owner_id=owner_id)
        except ServiceError as error:
            # The Java client retries after no other code.
            later = ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
            response.error_code = later if may_retry(error) else code_for(error)
            return response
        response.transaction_states = [
            list_transactions.TransactionState(
                transaction.transactional_id,
                transaction.producer.producer_id,
                _STATE_NAMES[transaction.state],
            )
            for transaction in found
            if call.caller.access.permits(TRANSACTIONAL_ID, transaction.transactional_id)
        ]
        return response


def undescribed(transactional_id: str, code: ErrorCode) -> describe_transactions.TransactionState:
    """Return the result for an id that cannot be described. As in Kafka, its numbers are 0."""
    return describe_transactions.TransactionState(
        code, transactional_id, transaction_start_time_ms=0
    )


def owners_listed_by(node_id: int, image: Image, listener: str) -> list[int]:
    """Return the coordinators whose transactional ids a node lists: the node itself, and for one of
    the nodes also the coordinators that the client cannot reach. Raises ServiceError while a shard
    has no owner, because no node would list its ids."""
    owners = {owner_of(image, lease).node_id for lease in image.transaction_shards}
    nodes = listed_nodes(image, listener)
    if controller_id(nodes) == node_id:
        return sorted(owners - {node.node_id for node in nodes if node.node_id != node_id})
    return sorted(owners & {node_id})


def _filters(
    request: list_transactions.ListTransactionsRequest,
) -> pb.ListTransactionsRequest | None:
    """Return None if no transactional id can match. An empty filter would match every id."""
    states = [state for state, name in _STATE_NAMES.items() if name in request.state_filters]
    producer_ids = [producer_id for producer_id in request.producer_id_filters if producer_id >= 0]
    if (request.state_filters and not states) or (request.producer_id_filters and not producer_ids):
        return None
    return pb.ListTransactionsRequest(
        states=states,
        producer_ids=producer_ids,
        min_duration_ms=request.duration_filter if request.duration_filter >= 0 else None,
    )


def _described(
    found: pb.Transaction, image: Image, access: Access
) -> describe_transactions.TransactionState:
    topics: dict[str, list[int]] = {}
    for name, number in sorted(set(_partitions(found, image, access))):
        if name and access.permits(TOPIC, name):
            topics.setdefault(name, []).append(number)
    has_started = found.HasField("start_timestamp_ms")
    return describe_transactions.TransactionState(
        transactional_id=found.transactional_id,
        transaction_state=_STATE_NAMES[found.state],
        transaction_timeout_ms=found.timeout_ms,
        transaction_start_time_ms=found.start_timestamp_ms if has_started else _NO_TIME,
        producer_id=found.producer.producer_id,
        producer_epoch=found.producer.epoch,
        topics=[describe_transactions.TopicData(*topic) for topic in topics.items()],
    )


def _partitions(found: pb.Transaction, image: Image, access: Access) -> Iterator[tuple[str, int]]:
    """As in Kafka, a group appears as its partition of ``__consumer_offsets``."""
    for partition in found.partitions:
        yield partition.topic, partition.partition
    for group_id in found.group_ids:
        shard = image.shard_of_group(group_id)
        if shard is not None and access.permits(GROUP, group_id):
            yield OFFSETS_TOPIC, shard
