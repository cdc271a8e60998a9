"""The interface between a scan and the format in which records are stored.

A source decodes records, and skips those that it can exclude cheaply. The scan decides which of the
others are hits, so the results do not depend on the source.
"""

from collections.abc import Callable, Iterator
from typing import NamedTuple, Protocol

from millstream_server.logs.queries.scanning.needles import Prefilter
from millstream_server.storage.batches.kafka_records import Fields


class Selection(NamedTuple):
    """The records that a scan needs, and its direction."""

    offsets: range
    since_ms: int
    prefilter: Prefilter
    backwards: bool


class Block(NamedTuple):
    """Consecutive records of one leader epoch that are decoded together, such as a batch."""

    #: The offsets and timestamps of the records are relative to these two.
    base_offset: int
    base_timestamp_ms: int
    #: No record sorts after this timestamp. With ``has_append_time``, all records have it.
    newest_ms: int
    has_append_time: bool
    leader_epoch: int
    record_count: int
    #: The records that may be hits, in the direction of the scan. Iterating may raise ValueError.
    candidates: Iterator[Fields]


# Returns None if the block has no hits after all. Raises ValueError if it cannot be decoded.
Decode = Callable[[], Block | None]


class RecordSource(Protocol):
    """The committed records of one chunk, in blocks that are indexed in the order of their offsets.
    The methods raise CorruptBatchError if the stored data is corrupt."""

    block_count: int

    def offsets(self, indexes: range) -> range:
        """Return the offsets that some blocks cover, which may reach beyond the chunk."""

    def size_bytes(self, indexes: range) -> int:
        """Return the stored size of some blocks."""

    def blocks(self, selection: Selection) -> Iterator[tuple[int, Decode]]:
        """Yield the index and the decoder of each block that may have hits, in the direction of the
        scan. A scan can stop only at such a block, so leave slow work to the decoder."""

    def bound_ms(
        self, indexes: range, offsets: range, *, backwards: bool, is_late: Callable[[], bool]
    ) -> int | None:
        """Return a timestamp before which none of the records that some blocks have at these
        offsets sorts, in the direction of the scan. Returns None if it is not known in time."""


def candidates_in(source: RecordSource, selection: Selection) -> Iterator[tuple[int, Fields]]:
    """Yield each candidate with the timestamp by which it sorts. Raises ValueError."""
    for _, decode in source.blocks(selection):
        if (block := decode()) is not None:
            for fields in block.candidates:
                if block.base_offset + fields[1] in selection.offsets:
                    own_ms = min(block.base_timestamp_ms + fields[0], block.newest_ms)
                    yield block.newest_ms if block.has_append_time else own_ms, fields
