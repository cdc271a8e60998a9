"""Parses a ``FetchResponse``, and leaves the batches of large entries in the received message.

Protobuf's parser copies every batch into its message object, and again when the field is read.
This module does no I/O.
"""

from typing import Any

from google.protobuf.message import DecodeError

from millstream.record.batch import FRAME_TAG
from millstream.record.protobuf_fields import delimited_tag, fields
from millstream.record.wire import RawFetchedPartition
from millstream.v1.broker_service_pb2 import FetchResponse

_ENTRY_TAG = delimited_tag(FetchResponse.PARTITIONS_FIELD_NUMBER)
# A smaller entry is cheaper to copy, and then does not keep its whole message in memory.
_LARGE_ENTRY_BYTES = 128 * 1024

#: A buffer, and the start and end positions of a batch in it.
ReceivedBatch = tuple[bytes, int, int]
#: A ``RawFetchedPartition``, whose own field of batches must not be used, and its batches.
FetchedEntry = tuple[Any, list[ReceivedBatch]]


def parse_response(message: bytes) -> list[FetchedEntry]:
    """Return the entries of a response. Raises DecodeError."""
    entries = []
    try:
        for tag, start, end in fields(message):
            if tag != _ENTRY_TAG:
                continue
            if end - start >= _LARGE_ENTRY_BYTES:
                entries.append(_without_copying(message, start, end))
            else:
                entry = RawFetchedPartition.FromString(message[start:end])
                entries.append((entry, [(batch, 0, len(batch)) for batch in entry.batches[:]]))
    except ValueError as error:
        raise DecodeError(f"a fetch response is malformed: {error}") from None
    return entries


def _without_copying(message: bytes, start: int, end: int) -> FetchedEntry:
    other_fields, batches = [], []
    for tag, value_start, field_end in fields(message, start, end):
        if tag == FRAME_TAG:
            batches.append((message, value_start, field_end))
        else:
            other_fields.append(message[start:field_end])
        start = field_end
    return RawFetchedPartition.FromString(b"".join(other_fields)), batches


def framed_bytes(batch: ReceivedBatch) -> int:
    """Return the size of a batch with its tag and length, which is the credit that it uses."""
    size = batch[2] - batch[1]
    return size + 1 + (size.bit_length() + 6) // 7
