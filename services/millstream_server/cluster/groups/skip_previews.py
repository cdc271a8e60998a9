"""Lists the records that a skip would pass over, with the beginnings of their keys and values.

The node decodes the records that name a schema. A client could not, because the preview has neither
the whole value nor the headers.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

from millstream.v1 import group_coordinator_service_pb2 as pb
from millstream.v1.broker_service_pb2 import SubscribedRecord
from millstream_protocol.errors import ServiceError

if TYPE_CHECKING:
    from millstream.v1.search_service_pb2 import DecodedData, SearchHit

# In bytes, or in characters for decoded text.
_EXCERPT_LENGTH = 256
# Enough to start a worker process, and well below the 15 seconds for which a command waits.
_DECODING_S = 5.0

#: Returns a hit that has only the decoded parts of a record. Raises ServiceError.
DecodeRecord = Callable[[SubscribedRecord], Awaitable["SearchHit"]]


async def previewed(
    records: Sequence[SubscribedRecord], decode: DecodeRecord | None, *, hides_content: bool
) -> list[pb.SkippedRecord]:
    """Return the entries of a preview. The last record is the one to skip.

    A record that stops a consumer may also crash or stall the decoder, and it must still be
    possible to skip it. The remaining entries then have only their bytes."""
    if hides_content:
        return [pb.SkippedRecord(offset=record.offset) for record in records]
    entries = [_entry(record) for record in records]
    if decode is None:
        return entries
    *earlier, skipped = zip(records, entries, strict=True)
    with suppress(ServiceError, TimeoutError):
        async with asyncio.timeout(_DECODING_S):
            for record, entry in (skipped, *earlier):
                decoded = await decode(record)
                if decoded.HasField("decoded_key"):
                    entry.decoded_key.CopyFrom(_excerpt(decoded.decoded_key))
                if decoded.HasField("decoded_value"):
                    entry.decoded_value.CopyFrom(_excerpt(decoded.decoded_value))
    return entries


def _entry(record: SubscribedRecord) -> pb.SkippedRecord:
    return pb.SkippedRecord(
        offset=record.offset,
        timestamp_ms=record.timestamp_ms,
        key=record.key[:_EXCERPT_LENGTH] if record.HasField("key") else None,
        value=record.value[:_EXCERPT_LENGTH] if record.HasField("value") else None,
        key_size=len(record.key),
        value_size=len(record.value),
    )


def _excerpt(data: "DecodedData") -> pb.DecodedExcerpt:
    return pb.DecodedExcerpt(
        text=data.text[:_EXCERPT_LENGTH],
        schema_id=data.schema_id,
        problem=data.problem[:_EXCERPT_LENGTH],
    )
