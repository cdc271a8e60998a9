"""The rows of the requests about transactions and producer ids."""

from millstream_server.cluster.fresh_images import FreshImages
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.cluster.transactions.coordinators import (
    LocalTransactions,
    TransactionCoordinators,
)
from millstream_server.cluster.transactions.hanging import HangingTransactions
from millstream_server.kafka.port.exchange import DirectRoute, by_tasks
from millstream_server.kafka.protocol.denials import nothing_to_deny, whole
from millstream_server.kafka.protocol.messages import (
    add_offsets_to_txn,
    add_partitions_to_txn,
    describe_transactions,
    end_txn,
    init_producer_id,
    list_transactions,
    write_txn_markers,
)
from millstream_server.kafka.protocol.route import Route
from millstream_server.kafka.transactions import denials
from millstream_server.kafka.transactions.descriptions import Descriptions
from millstream_server.kafka.transactions.forced_aborts import ForcedAborts
from millstream_server.kafka.transactions.local_coordinator import LocalCoordinator
from millstream_server.kafka.transactions.pipelining import PipelinedRoutes
from millstream_server.kafka.transactions.producers import Producers
from millstream_server.runtime.rpc.access import (
    ANY_TRANSACTIONAL_ID,
    CLUSTER,
    GROUP,
    TRANSACTIONAL_ID,
    Operation,
    Resource,
    always,
    one_transactional_id,
    topics,
)


def transaction_routes(
    plane: MetadataPlane,
    images: FreshImages,
    node_id: int,
    local: LocalTransactions | None,
    coordinators: TransactionCoordinators,
    hanging: HangingTransactions,
) -> list[DirectRoute]:
    """Every node serves these requests, because clients treat every node as a broker."""
    producers = Producers(plane, images, LocalCoordinator(plane, images, local))
    descriptions = Descriptions(plane, node_id, coordinators)
    of_producers = [
        Route(
            init_producer_id.API,
            producers.init,
            Operation.IDEMPOTENT_WRITE,
            _initialized,
            denials.producer_id,
        ),
        Route(
            add_partitions_to_txn.API,
            producers.add_partitions,
            Operation.WRITE,
            _id_and_topics,
            denials.added_partitions,
        ),
        Route(
            add_offsets_to_txn.API,
            producers.add_offsets,
            Operation.WRITE,
            _id_and_group,
            whole(add_offsets_to_txn.AddOffsetsToTxnResponse),
        ),
        Route(
            end_txn.API,
            producers.end,
            Operation.WRITE,
            one_transactional_id,
            whole(end_txn.EndTxnResponse),
        ),
    ]
    of_operators = [
        Route(
            describe_transactions.API,
            descriptions.describe,
            Operation.DESCRIBE,
            _described_ids,
            denials.DESCRIBE,
        ),
        Route(
            list_transactions.API,
            descriptions.list_own,
            Operation.DESCRIBE,
            always(ANY_TRANSACTIONAL_ID),
            nothing_to_deny,
        ),
        Route(
            write_txn_markers.API,
            ForcedAborts(plane, coordinators, hanging).write_markers,
            Operation.ALTER,
            always(CLUSTER),
            denials.markers,
        ),
    ]
    return [*map(PipelinedRoutes().adapt, of_producers), *map(by_tasks, of_operators)]


def _initialized(request: init_producer_id.InitProducerIdRequest) -> list[Resource]:
    if request.transactional_id is None:
        return [CLUSTER]
    return [Resource(TRANSACTIONAL_ID, request.transactional_id, Operation.WRITE)]


def _id_and_topics(request: add_partitions_to_txn.AddPartitionsToTxnRequest) -> list[Resource]:
    return [
        Resource(TRANSACTIONAL_ID, request.v3_and_below_transactional_id),
        *topics(topic.name for topic in request.v3_and_below_topics),
    ]


def _id_and_group(request: add_offsets_to_txn.AddOffsetsToTxnRequest) -> list[Resource]:
    return [*one_transactional_id(request), Resource(GROUP, request.group_id, Operation.READ)]


def _described_ids(request: describe_transactions.DescribeTransactionsRequest) -> list[Resource]:
    return [
        Resource(TRANSACTIONAL_ID, transactional_id)
        for transactional_id in dict.fromkeys(request.transactional_ids)
    ]
