"""How the requests about transactions report denied resources."""

from itertools import repeat

from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_server.kafka.protocol.denials import Screening, entries
from millstream_server.kafka.protocol.messages import (
    add_partitions_to_txn,
    init_producer_id,
    write_txn_markers,
)
from millstream_server.kafka.transactions.descriptions import undescribed
from millstream_server.kafka.transactions.forced_aborts import markers_response
from millstream_server.kafka.transactions.producer_ids import no_id
from millstream_server.kafka.transactions.producers import partitions_response
from millstream_server.runtime.rpc.access import TOPIC, TRANSACTIONAL_ID

DESCRIBE = entries(
    "transactional_ids",
    "transaction_states",
    lambda transactional_id, denial: undescribed(transactional_id, denial.code),
    lambda transactional_id: (TRANSACTIONAL_ID, transactional_id),
)


def producer_id(
    request: init_producer_id.InitProducerIdRequest, screening: Screening
) -> init_producer_id.InitProducerIdResponse:
    """InitProducerId reports a denial in its top-level error code."""
    return no_id(screening.first.code)


def added_partitions(
    request: add_partitions_to_txn.AddPartitionsToTxnRequest, screening: Screening
) -> add_partitions_to_txn.AddPartitionsToTxnResponse:
    """AddPartitionsToTxn reports a denied transactional id in every partition. If a topic is
    denied, it adds no partition of the other topics either."""
    of_id = screening.denied.get((TRANSACTIONAL_ID, request.v3_and_below_transactional_id))

    def code_of(name: str, number: int) -> ErrorCode:
        denial = of_id or screening.denied.get((TOPIC, name))
        return ErrorCode.OPERATION_NOT_ATTEMPTED if denial is None else denial.code

    return partitions_response(request, code_of)


def markers(
    request: write_txn_markers.WriteTxnMarkersRequest, screening: Screening
) -> write_txn_markers.WriteTxnMarkersResponse:
    """WriteTxnMarkers reports the first denial in every partition."""
    return markers_response(request, repeat(screening.first.code))
