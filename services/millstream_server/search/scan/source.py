"""The interface between a scan and the format in which records are stored.

A source decodes records, and skips those that it can exclude cheaply. The scan decides which of the
others are hits, so the results do not depend on the source.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, NamedTuple, Protocol

from millstream.v1.search_service_pb2 import SearchCounting
from millstream_server.search.scan.counting.counter import FineBorders, GroupCounts
from millstream_server.search.scan.messages import ScanFilter
from millstream_server.storage.batches.kafka_records import Fields

if TYPE_CHECKING:
    from millstream_server.sealing.columns.streams.counts import StreamCount
    from millstream_server.search.scan.column_block import ColumnBlock

#: The timestamp by which a record sorts, its own timestamp, its offset, its leader epoch, and its
#: content. The deltas in ``Fields`` have no meaning here.
Candidate = tuple[int, int, int, int, Fields]
#: Takes streams, and records whose streams are unknown. Returns False, and takes nothing, if they
#: are too many.
StreamSink = Callable[[Iterable["StreamCount"], Iterable[Fields]], bool]
#: Is called with the first offset of a block that no replica can decode, and with the reason.
OnUndecodable = Callable[[int, str], None]


class UnreadableError(Exception):
    """This replica's file is corrupt. In contrast, a ValueError of a decoder concerns one block,
    which no replica can decode."""


class Selection(NamedTuple):
    """The records that a scan needs, and its direction."""

    offsets: range
    times_ms: range
    filter: ScanFilter
    backwards: bool
    #: If set, the source may count hits instead of yielding them.
    counting: SearchCounting | None = None
    #: Only lines with a time finer than a millisecond are needed.
    needs_nanos: bool = False
    #: Applies to the buckets of ``counting``.
    borders: FineBorders | None = None
    #: If set, the source may pass the streams of records to it instead of yielding the records.
    stream_sink: StreamSink | None = None


class Block(NamedTuple):
    """Consecutive records that are decoded together, such as a batch."""

    record_count: int
    #: The records at the selected offsets that may be hits, in the direction of the scan. Iterating
    #: may raise ValueError.
    candidates: Iterator[Candidate]
    #: Counts the hits that are not candidates, among the offsets that the scan has reached.
    count_others: Callable[[range], GroupCounts] | None = None
    #: The columns show that all candidates are in the time range, and match the query.
    is_decided: bool = False


# Returns None if the block has no hits after all. Raises ValueError if it cannot be decoded.
Decode = Callable[[], Block | None]


class RecordSource(Protocol):
    """The committed records of one chunk, in blocks that are indexed in the order of their offsets.
    The methods raise CorruptBatchError or UnreadableError if the stored data is corrupt."""

    block_count: int

    def offsets(self, indexes: range) -> range:
        """Return the offsets that some blocks cover, which may reach beyond the chunk."""

    def size_bytes(self, indexes: range) -> int:
        """Return the size of some blocks as batches."""

    def blocks(self, selection: Selection) -> Iterator[tuple[int, Decode]]:
        """Yield the index and the decoder of each block that may have hits, in the direction of the
        scan. A scan can stop only at such a block, so leave slow work to the decoder."""

    def column_blocks(
        self, selection: Selection, topic: str, names: Sequence[str], on_undecodable: OnUndecodable
    ) -> Iterator[tuple[int, "ColumnBlock"]]:
        """Yield the records at the selected offsets and times with columns for the named fields,
        the last records first. The index is that of the block with the last of these records."""

    def bound_ms(
        self, indexes: range, offsets: range, *, backwards: bool, is_late: Callable[[], bool]
    ) -> int | None:
        """Return a timestamp before which none of the records that some blocks have at these
        offsets sorts, in the direction of the scan. Returns None if it is not known in time."""

    def has_known_match(self, selection: Selection) -> bool:
        """True if the source knows, without decoding a record, that a selected record matches."""


def candidates_in(blocks: Iterable[tuple[int, Decode]]) -> Iterator[Candidate]:
    """Yield the candidates of some blocks. Raises ValueError."""
    for _, decode in blocks:
        block = decode()
        if block is not None:
            yield from block.candidates
