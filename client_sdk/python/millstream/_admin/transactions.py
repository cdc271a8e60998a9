"""Admin operations on transactions."""

from collections.abc import Iterable

from millstream._admin.operation import Operation
from millstream._admin.transaction_types import HangingTransaction, TransactionInfo
from millstream._client import methods
from millstream._client.offsets import TopicPartition
from millstream._errors import InvalidRequestError
from millstream.v1 import transaction_service_pb2 as pb

_STATES = {
    name.removeprefix("TRANSACTION_STATE_").lower(): number
    for name, number in pb.TransactionState.items()
    if number
}
_STATE_NAMES = {number: name for name, number in _STATES.items()}


async def list_transactions(
    operation: Operation,
    states: Iterable[str],
    producer_ids: Iterable[int],
    min_duration_ms: int | None,
) -> list[TransactionInfo]:
    """Return the transactional ids that match all filters."""
    request = pb.ListTransactionsRequest(
        states=[_state_number(state) for state in states],
        producer_ids=[_unsigned("a producer id", producer_id) for producer_id in producer_ids],
    )
    if min_duration_ms is not None:
        request.min_duration_ms = _unsigned("min_duration_ms", min_duration_ms)
    response = await operation.call(methods.LIST_TRANSACTIONS, request)
    return [_info(transaction) for transaction in response.transactions]


async def describe_transaction(operation: Operation, transactional_id: str) -> TransactionInfo:
    """Return the current or last transaction of a transactional id."""
    request = pb.DescribeTransactionRequest(transactional_id=transactional_id)
    return _info((await operation.call(methods.DESCRIBE_TRANSACTION, request)).transaction)


async def abort_transaction(operation: Operation, transactional_id: str) -> TransactionInfo:
    """Abort the open transaction of a transactional id, and return it."""
    request = pb.AbortTransactionRequest(transactional_id=transactional_id)
    return _info((await operation.call(methods.ABORT_TRANSACTION, request)).transaction)


async def list_hanging_transactions(
    operation: Operation, topics: Iterable[str]
) -> list[HangingTransaction]:
    """Return the hanging transactions of some topics, or of all topics."""
    request = pb.ListHangingTransactionsRequest(topics=topics)
    response = await operation.call(methods.LIST_HANGING_TRANSACTIONS, request)
    return [_hanging(transaction) for transaction in response.transactions]


async def abort_hanging_transaction(
    operation: Operation, topic: str, partition: int, start_offset: int
) -> HangingTransaction:
    """Abort a hanging transaction in one partition, and return it."""
    request = pb.AbortHangingTransactionRequest(
        topic=topic,
        partition=_unsigned("the partition", partition, bits=32),
        start_offset=_unsigned("the start offset", start_offset),
    )
    return _hanging((await operation.call(methods.ABORT_HANGING_TRANSACTION, request)).transaction)


def _state_number(name: str) -> pb.TransactionState.ValueType:
    number = _STATES.get(name.lower().replace("-", "_"))
    if number is None:
        raise InvalidRequestError(
            f"the transaction state {name!r} is unknown: use one of {', '.join(_STATES)}"
        )
    return number


def _unsigned(what: str, value: int, bits: int = 64) -> int:
    if not 0 <= value < 1 << bits:
        raise InvalidRequestError(f"{what} is {value}, but must be from 0 to 2^{bits} - 1")
    return value


def _info(found: pb.Transaction) -> TransactionInfo:
    return TransactionInfo(
        found.transactional_id,
        _STATE_NAMES.get(found.state, ""),
        found.producer.producer_id,
        found.producer.epoch,
        found.timeout_ms,
        found.start_timestamp_ms if found.HasField("start_timestamp_ms") else None,
        found.update_timestamp_ms,
        tuple(sorted(TopicPartition(p.topic, p.partition) for p in found.partitions if p.topic)),
        tuple(sorted(found.group_ids)),
        found.coordinator_id,
    )


def _hanging(found: pb.OpenTransaction) -> HangingTransaction:
    return HangingTransaction(
        found.partition.topic,
        found.partition.partition,
        found.producer.producer_id,
        found.producer.epoch,
        found.start_offset,
        found.start_timestamp_ms,
    )
