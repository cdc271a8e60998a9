"""Shortens the outline of an archived segment."""

from collections.abc import Iterable, Iterator

from millstream.record import BatchHeader
from millstream_server.sealing.format.placeholders import (
    is_placeholder,
    placeholder_batch,
    read_placeholder,
)
from millstream_server.storage.batches.settled_batches import emptied


def batches_below(batches: Iterable[tuple[bytes, BatchHeader]], end_offset: int) -> Iterator[bytes]:
    """Yield the batches of an outline up to an offset at which another replica began a segment.
    Raises ValueError if that offset is within a batch that compaction has left with gaps."""
    for batch, header in batches:
        count = end_offset - header.base_offset
        if count <= 0:
            return
        if header.next_offset <= end_offset:
            yield batch
        elif not header.record_count:
            yield emptied(header._replace(last_offset_delta=count - 1))
        elif is_placeholder(header) and header.record_count == header.last_offset_delta + 1:
            shorter = header._replace(last_offset_delta=count - 1, record_count=count)
            yield placeholder_batch(shorter, read_placeholder(batch, header))
        else:
            raise ValueError(f"a batch cannot be divided; trim the log to offset {end_offset}")
