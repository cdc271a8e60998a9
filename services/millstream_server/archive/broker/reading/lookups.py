"""Looks up archived records by timestamp. The times in the log, the pages, the entries and the
pieces narrow the search, so a lookup usually downloads one piece or nothing."""

import sys
from functools import partial

from millstream_metadata.archive import ArchivePointer
from millstream_server.archive.broker.reading.access import ArchiveAccess
from millstream_server.archive.broker.reading.listing import not_archived
from millstream_server.archive.broker.reading.segments import ArchivedSegments
from millstream_server.archive.manifests.format import ManifestSpan
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.resources.jobs import run_job
from millstream_server.storage.log.chunks import timestamp_by_type
from millstream_server.storage.log.log import Log
from millstream_server.storage.log.timestamp_search import FoundOffset, NewestSearch, find_in_frames
from millstream_server.storage.model.errors import StorageError
from millstream_server.storage.segment.scan import CorruptSegmentError


class ArchivedLookups:
    """The methods raise StorageError. Call them on the event loop."""

    def __init__(
        self, context: BrokerContext, access: ArchiveAccess, segments: ArchivedSegments
    ) -> None:
        self._context = context
        self._access = access
        self._segments = segments

    async def find_offset(self, log: Log, timestamp_ms: int, end_offset: int) -> FoundOffset | None:
        """Return the first record below ``end_offset`` with this timestamp or a later one."""
        if self._bound_ms(log, end_offset) < timestamp_ms:
            return None
        offset = 0
        retrying = self._access.retrying
        while (offset := max(offset, log.start_offset)) < end_offset:
            try:
                skip = partial(self._skip_older, log, timestamp_ms, offset, end_offset)
                offset = await retrying(log.key, offset, skip)
                if offset >= end_offset:
                    break
                search = partial(self._search_piece, log, timestamp_ms, offset, end_offset)
                found, offset = await retrying(log.key, offset, search)
            except StorageError:
                if offset >= log.start_offset:
                    raise
            else:
                if found is not None and found.offset < log.start_offset:
                    offset = log.start_offset
                elif found is not None:
                    return found if found.offset < end_offset else None
        return None

    async def find_newest(self, log: Log, low_ms: int, end_offset: int) -> FoundOffset | None:
        """Return the first record below ``end_offset`` that has the largest timestamp, if that is
        at least ``low_ms``."""
        search = NewestSearch(low_ms, self._bound_ms(log, end_offset))
        while (tried_ms := search.next_ms()) is not None:
            search.note(tried_ms, await self.find_offset(log, tried_ms, end_offset))
        return search.newest

    def _bound_ms(self, log: Log, end_offset: int) -> int:
        """Return an upper bound for the evicted timestamps. That of the pointer also covers local
        records, so a lookup of a recent time would need the archive."""
        if log.evicted_newest_ms is not None:
            return log.evicted_newest_ms
        if self._access.is_restoring(log.key, end_offset - 1):
            return sys.maxsize
        pointer = self._context.cluster.image.archive.pointer(*log.key)
        if pointer is None or pointer.end_offset < end_offset:
            raise not_archived(end_offset - 1)
        return _newest_ms(log, pointer)

    async def _skip_older(self, log: Log, timestamp_ms: int, offset: int, end_offset: int) -> int:
        """Return the first offset from ``offset`` on whose entry may have the timestamp."""
        listing = await self._access.listing(log.key, offset)
        entries = listing.entries(
            offset, end_offset, where=lambda span: _newest_ms(log, span) >= timestamp_ms
        )
        entry = await anext(entries, None)
        return listing.offsets.stop if entry is None else max(offset, entry.base_offset)

    async def _search_piece(
        self, log: Log, timestamp_ms: int, offset: int, end_offset: int
    ) -> tuple[FoundOffset | None, int]:
        """Search a segment's next piece that may have the timestamp. Return the result, and the
        offset at which to continue."""
        segment = await self._segments.open(log, offset)
        for piece in segment.pieces_from(offset):
            if piece.base_offset >= end_offset:
                break
            if piece.newest_ms is not None and piece.newest_ms >= timestamp_ms:
                offset = max(offset, piece.base_offset)
                frames = await self._segments.fill(segment, offset, end_offset)
                by_append = log.config.log_append_time
                find = partial(find_in_frames, frames, timestamp_ms, offset, by_append)
                try:
                    return await run_job(self._context.reads, find), piece.end_offset
                except CorruptSegmentError as error:
                    raise StorageError(
                        f"an archived batch from offset {offset} on cannot be decoded: {error}"
                    ) from None
        return None, segment.pieces[-1].end_offset


def _newest_ms(log: Log, span: ManifestSpan | ArchivePointer) -> int:
    """Return an upper bound for the timestamps of some records."""
    return timestamp_by_type(log.config, span.max_timestamp_ms, span.append_timestamp_ms)
