"""Serves `TransactionService` on every broker and coordinator."""

from typing import Any

from millstream.v1 import transaction_service_pb2 as pb
from millstream_server.cluster.transactions.coordinators import TransactionCoordinators
from millstream_server.cluster.transactions.hanging import HangingTransactions
from millstream_server.runtime.rpc.access import (
    ANY_TOPIC,
    ANY_TRANSACTIONAL_ID,
    CLUSTER,
    GROUP,
    TOPIC,
    TRANSACTIONAL_ID,
    Access,
    Operation,
    always,
    one_transactional_id,
    topics,
)
from millstream_server.runtime.rpc.audit import Audit, Names
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.rows import MethodRow, ServiceRows
from millstream_server.runtime.rpc.table import CallTable


class TransactionServicer:
    """Passes the calls of clients on to the coordinators."""

    def __init__(self, coordinators: TransactionCoordinators, hanging: HangingTransactions) -> None:
        self._coordinators = coordinators
        self._hanging = hanging

    def register(self, table: CallTable) -> None:
        """Add the service to a table of calls."""
        table.add(TRANSACTION_SERVICE, self)

    async def init_transactions(
        self, request: pb.InitTransactionsRequest, caller: Caller
    ) -> pb.InitTransactionsResponse:
        """Give a producer its first epoch."""
        return await self._coordinators.init_producer(request)

    async def end_transaction(
        self, request: pb.EndTransactionRequest, caller: Caller
    ) -> pb.EndTransactionResponse:
        """Commit or abort a producer's transaction."""
        return await self._coordinators.end(request)

    async def list_transactions(
        self, request: pb.ListTransactionsRequest, caller: Caller
    ) -> pb.ListTransactionsResponse:
        """List the transactional ids that the caller may describe."""
        return pb.ListTransactionsResponse(
            transactions=[
                visible_part(transaction, caller.access)
                for transaction in await self._coordinators.list(request)
                if caller.access.permits(TRANSACTIONAL_ID, transaction.transactional_id)
            ]
        )

    async def describe_transaction(
        self, request: pb.DescribeTransactionRequest, caller: Caller
    ) -> pb.DescribeTransactionResponse:
        """Describe a transactional id."""
        found = await self._coordinators.describe(request.transactional_id)
        return pb.DescribeTransactionResponse(transaction=visible_part(found, caller.access))

    async def abort_transaction(
        self, request: pb.AbortTransactionRequest, caller: Caller
    ) -> pb.AbortTransactionResponse:
        """Abort a transaction for an operator."""
        aborted = await self._coordinators.abort(request.transactional_id)
        return pb.AbortTransactionResponse(transaction=visible_part(aborted, caller.access))

    async def list_hanging_transactions(
        self, request: pb.ListHangingTransactionsRequest, caller: Caller
    ) -> pb.ListHangingTransactionsResponse:
        """List the hanging transactions in topics that the caller may describe."""
        found = await self._hanging.find(
            request.topics, lambda name: caller.access.permits(TOPIC, name)
        )
        return pb.ListHangingTransactionsResponse(transactions=found)

    async def abort_hanging_transaction(
        self, request: pb.AbortHangingTransactionRequest, caller: Caller
    ) -> pb.AbortHangingTransactionResponse:
        """Abort a hanging transaction in one partition."""
        aborted = await self._hanging.abort(request.topic, request.partition, request.start_offset)
        return pb.AbortHangingTransactionResponse(transaction=aborted)


def visible_part(transaction: pb.Transaction, access: Access) -> pb.Transaction:
    """Remove the topics and groups that the caller may not describe, and return the description."""
    if access.restricted:
        for index, partition in reversed(list(enumerate(transaction.partitions))):
            if not (partition.topic and access.permits(TOPIC, partition.topic, Operation.DESCRIBE)):
                del transaction.partitions[index]
        transaction.group_ids[:] = [
            group_id
            for group_id in transaction.group_ids
            if access.permits(GROUP, group_id, Operation.DESCRIBE)
        ]
    return transaction


def _hanging_place(request: pb.AbortHangingTransactionRequest, names: Names) -> dict[str, Any]:
    return {"partition": request.partition, "start_offset": request.start_offset}


TRANSACTION_SERVICE = ServiceRows(
    pb.DESCRIPTOR.services_by_name["TransactionService"],
    MethodRow(
        "InitTransactions",
        TransactionServicer.init_transactions,
        Operation.WRITE,
        one_transactional_id,
    ),
    MethodRow(
        "EndTransaction", TransactionServicer.end_transaction, Operation.WRITE, one_transactional_id
    ),
    MethodRow(
        "ListTransactions",
        TransactionServicer.list_transactions,
        Operation.DESCRIBE,
        always(ANY_TRANSACTIONAL_ID),
    ),
    MethodRow(
        "DescribeTransaction",
        TransactionServicer.describe_transaction,
        Operation.DESCRIBE,
        one_transactional_id,
    ),
    # WRITE, as in Kafka: a client with that permission can also abort by taking over the id.
    MethodRow(
        "AbortTransaction",
        TransactionServicer.abort_transaction,
        Operation.WRITE,
        one_transactional_id,
        audit=Audit(TRANSACTIONAL_ID),
    ),
    MethodRow(
        "ListHangingTransactions",
        TransactionServicer.list_hanging_transactions,
        Operation.DESCRIBE,
        lambda request: topics(request.topics) or [ANY_TOPIC],
    ),
    # ALTER on the cluster, as for Kafka's WriteTxnMarkers. The response describes the topic.
    MethodRow(
        "AbortHangingTransaction",
        TransactionServicer.abort_hanging_transaction,
        Operation.ALTER,
        lambda request: [CLUSTER, *topics([request.topic], Operation.DESCRIBE)],
        audit=Audit(TOPIC, _hanging_place),
    ),
)
