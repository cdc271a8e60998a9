"""Finds archived segments, downloads their pieces, and has workers rebuild the batches."""

from bisect import bisect_right
from collections import OrderedDict
from collections.abc import Callable
from functools import partial
from operator import attrgetter

from msgspec import Struct

from millstream_server.archive.manifests.format import ArchivedSegment
from millstream_server.archive.manifests.names import PartitionFolder
from millstream_server.broker.replicas.archive_access import ArchiveAccess, not_archived
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.replicas.filling import run_with_retries
from millstream_server.storage.log.log import Log
from millstream_server.storage.model.aborted import AbortedIndex
from millstream_server.storage.model.errors import StorageError
from millstream_server.storage.sealed.cached import CachedRanges, Missing, Range
from millstream_server.storage.sealed.jobs import (
    Divided,
    DivideJob,
    Failed,
    FailureKind,
    Filled,
    FillPieceJob,
    Job,
    NotCached,
    Piece,
    Result,
)

_OPEN_SEGMENTS_MAX = 256
# A Parquet file of up to this size is downloaded in one request, together with its footer.
_SMALL_FILE_BYTES = 256 * 1024


class OpenSegment(Struct, frozen=True):
    """An entry of a manifest, with all that is needed to read it by offset."""

    folder: PartitionFolder
    entry: ArchivedSegment
    pieces: tuple[Piece, ...]
    # These come from the same tier as the records, because the log forgets them on eviction.
    aborted: AbortedIndex

    def pieces_from(self, offset: int) -> tuple[Piece, ...]:
        """Return the piece that contains an offset, and all later ones."""
        return self.pieces[bisect_right(self.pieces, offset, key=attrgetter("end_offset")) :]


class ArchivedSegments:
    """The methods raise StoreError and StorageError. Call them on the event loop."""

    def __init__(self, context: BrokerContext, access: ArchiveAccess) -> None:
        self._context = context
        self._access = access
        self._open: OrderedDict[str, OpenSegment] = OrderedDict()

    async def entry_at(self, log: Log, offset: int) -> tuple[PartitionFolder, ArchivedSegment]:
        """Return the entry that contains an offset in the current manifest."""
        access = self._access
        folder, head = await access.head(log.key, offset + 1)
        if (entry := await access.wait(access.manifests.segment_at(folder, head, offset))) is None:
            raise not_archived(offset)
        return folder, entry

    async def open(self, log: Log, offset: int) -> OpenSegment:
        """Open the segment that contains an offset in the current manifest."""
        folder, entry = await self.entry_at(log, offset)
        if (key := folder.key(entry.outline.name)) not in self._open:
            self._open[key] = await self._divide(log, folder, entry)
        self._open.move_to_end(key)
        if len(self._open) > _OPEN_SEGMENTS_MAX:
            self._open.popitem(last=False)
        return self._open[key]

    async def download(self, segment: OpenSegment, piece: Piece) -> None:
        """Bring a piece into the block cache."""
        needed = self._needed(segment.folder, segment.entry, piece.outline, piece.rows)
        with self._access.lease() as lease:
            await self._access.wait(lease.load(needed))

    async def fill(
        self, segment: OpenSegment, offset: int, end_offset: int, bytes_min: int
    ) -> bytes:
        """Return framed batches from an offset, up to ``end_offset`` or the end of its piece."""
        piece = segment.pieces_from(offset)[0]
        result = await self._run(
            partial(
                FillPieceJob, piece=piece, offset=offset, end_offset=end_offset, bytes_min=bytes_min
            ),
            self._needed(segment.folder, segment.entry, piece.outline, piece.rows),
        )
        assert isinstance(result, Filled)
        return result.frames

    async def _divide(
        self, log: Log, folder: PartitionFolder, entry: ArchivedSegment
    ) -> OpenSegment:
        size_bytes = entry.parquet.size_bytes
        rows = (0, size_bytes if size_bytes <= _SMALL_FILE_BYTES else 0)
        job = partial(
            DivideJob,
            base_offset=entry.base_offset,
            end_offset=entry.end_offset,
            log_append_time=log.config.log_append_time,
        )
        needed = self._needed(folder, entry, (0, entry.outline.size_bytes), rows)
        result = await self._run(job, needed)
        assert isinstance(result, Divided)
        aborted = await self._access.wait(self._access.manifests.aborted(folder, entry))
        index = AbortedIndex(sorted(aborted, key=attrgetter("marker_offset")))
        return OpenSegment(folder, entry, result.pieces, index)

    def _needed(
        self, folder: PartitionFolder, entry: ArchivedSegment, outline: Range, rows: Range
    ) -> tuple[Missing, Missing]:
        """Return a job's ranges of the outline and of the Parquet file. A consumer passes each
        segment once, so none of them deserves the priority of an index."""
        file = partial(self._access.file, folder, entry)
        tail = (entry.parquet.size_bytes - entry.tail_bytes, entry.tail_bytes)
        return (
            Missing(file(entry.outline), (outline,), is_index=False),
            Missing(file(entry.parquet), (rows, tail), is_index=False),
        )

    async def _run(
        self, job_for: Callable[[CachedRanges, CachedRanges], Job], needed: tuple[Missing, Missing]
    ) -> Result:
        (outline, parquet), missing = needed, [*needed]
        with self._access.lease() as lease:
            while True:
                await self._access.wait(lease.load(missing))
                job = job_for(lease.view(outline.file), lease.view(parquet.file))
                match result := await run_with_retries(self._context.fills, job):
                    case NotCached():
                        missing = [result.missing, *needed]
                    case Failed(kind=FailureKind.CORRUPT):
                        raise self._access.corrupt(result.path, result.message)
                    case Failed():
                        raise StorageError(f"{result.path} cannot be read: {result.message}")
                    case _:
                        return result
