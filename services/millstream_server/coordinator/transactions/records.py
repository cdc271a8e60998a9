"""The state of a transactional id, and its encoding; see ``transaction_record.proto``."""

from enum import IntEnum
from itertools import groupby
from typing import NamedTuple

from google.protobuf.message import DecodeError
from msgspec import Struct

from millstream.v1 import transaction_service_pb2 as public_pb
from millstream_protocol.v1 import transaction_record_pb2 as pb
from millstream_server.coordinator.shards.state_machine import (
    EncodedRecord,
    RecordCodec,
    UnknownRecordError,
)

# A topic id and a partition number.
Partition = tuple[bytes, int]

# Upper bounds for the encoded size of the fixed fields, of a partition and of a group's framing.
_FIXED_BYTES, _PARTITION_BYTES, _GROUP_BYTES = 160, 28, 4


class TransactionPhase(IntEnum):
    """The values of ``millstream.v1.TransactionState``."""

    EMPTY = public_pb.TRANSACTION_STATE_EMPTY
    ONGOING = public_pb.TRANSACTION_STATE_ONGOING
    PREPARE_COMMIT = public_pb.TRANSACTION_STATE_PREPARE_COMMIT
    PREPARE_ABORT = public_pb.TRANSACTION_STATE_PREPARE_ABORT
    COMPLETE_COMMIT = public_pb.TRANSACTION_STATE_COMPLETE_COMMIT
    COMPLETE_ABORT = public_pb.TRANSACTION_STATE_COMPLETE_ABORT

    @property
    def state(self) -> public_pb.TransactionState.ValueType:
        """The value for a message."""
        return public_pb.TransactionState.ValueType(self.value)


class ProducerIdAndEpoch(NamedTuple):
    """A producer id with an epoch."""

    producer_id: int
    epoch: int

    @staticmethod
    def of(message: public_pb.ProducerEpoch) -> "ProducerIdAndEpoch":
        """Convert from a message."""
        return ProducerIdAndEpoch(message.producer_id, message.epoch)

    def message(self) -> public_pb.ProducerEpoch:
        """Convert to a message."""
        return public_pb.ProducerEpoch(producer_id=self.producer_id, epoch=self.epoch)


class Transaction(Struct, frozen=True):
    """A transactional id's producer and newest transaction. ``TransactionValue`` describes the
    fields."""

    producer: ProducerIdAndEpoch
    timeout_ms: int
    phase: TransactionPhase = TransactionPhase.EMPTY
    number: int = 0
    partitions: frozenset[Partition] = frozenset()
    group_ids: frozenset[str] = frozenset()
    started_ms: int = 0
    updated_ms: int = 0
    marker: ProducerIdAndEpoch | None = None
    previous: ProducerIdAndEpoch | None = None
    previous_outcome: TransactionPhase = TransactionPhase.EMPTY

    @property
    def is_ending(self) -> bool:
        """True from the decision until all markers are written."""
        return self.phase in (TransactionPhase.PREPARE_COMMIT, TransactionPhase.PREPARE_ABORT)

    @property
    def is_active(self) -> bool:
        """True while the transaction is open or ending."""
        return self.phase is TransactionPhase.ONGOING or self.is_ending

    @property
    def is_committed(self) -> bool:
        """True if the decision is to commit."""
        return self.phase in (TransactionPhase.PREPARE_COMMIT, TransactionPhase.COMPLETE_COMMIT)

    def bytes_max(self, transactional_id: str) -> int:
        """Return an upper bound for the size of the record, in this phase and in later phases."""
        texts = sum(
            len(name.encode()) + _GROUP_BYTES for name in (transactional_id, *self.group_ids)
        )
        return _FIXED_BYTES + _PARTITION_BYTES * len(self.partitions) + texts


class TransactionRecord(Struct, frozen=True):
    """The new state of a transactional id; None deletes the id."""

    transactional_id: str
    value: Transaction | None


def _encode(record: TransactionRecord) -> EncodedRecord:
    key = pb.TransactionKey(transactional_id=record.transactional_id).SerializeToString()
    if (transaction := record.value) is None:
        return key, None
    value = pb.TransactionValue(
        producer=transaction.producer.message(),
        timeout_ms=transaction.timeout_ms,
        state=transaction.phase.state,
        number=transaction.number,
        topics=[
            pb.TransactionTopic(topic_id=topic_id, partitions=[number for _, number in own])
            for topic_id, own in groupby(
                sorted(transaction.partitions), lambda partition: partition[0]
            )
        ],
        group_ids=sorted(transaction.group_ids),
        start_timestamp_ms=transaction.started_ms,
        update_timestamp_ms=transaction.updated_ms,
        marker=transaction.marker.message() if transaction.marker else None,
        previous=transaction.previous.message() if transaction.previous else None,
        previous_outcome=transaction.previous_outcome.state,
    )
    return key, value.SerializeToString()


def _decode(key: bytes | None, value: bytes | None) -> TransactionRecord:
    try:
        subject = pb.TransactionKey.FromString(key or b"")
        transaction = None if value is None else _decode_value(value)
    except (DecodeError, ValueError) as error:
        raise UnknownRecordError(str(error)) from None
    if not subject.HasField("transactional_id"):
        raise UnknownRecordError("the key has no transactional id")
    return TransactionRecord(subject.transactional_id, transaction)


def _decode_value(data: bytes) -> Transaction:
    value = pb.TransactionValue.FromString(data)
    return Transaction(
        producer=ProducerIdAndEpoch.of(value.producer),
        timeout_ms=value.timeout_ms,
        phase=TransactionPhase(value.state),
        number=value.number,
        partitions=frozenset(
            (topic.topic_id, number) for topic in value.topics for number in topic.partitions
        ),
        group_ids=frozenset(value.group_ids),
        started_ms=value.start_timestamp_ms,
        updated_ms=value.update_timestamp_ms,
        marker=ProducerIdAndEpoch.of(value.marker) if value.HasField("marker") else None,
        previous=ProducerIdAndEpoch.of(value.previous) if value.HasField("previous") else None,
        previous_outcome=TransactionPhase(value.previous_outcome),
    )


TRANSACTION_CODEC = RecordCodec(_encode, _decode, lambda record: record.transactional_id)
