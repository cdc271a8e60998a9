"""Reads the archived segments below a log's local start offset for a backup."""

from collections.abc import Iterator
from contextlib import contextmanager

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.archive.broker.feature import binding_of
from millstream_server.archive.manifests.format import ArchivedSegment
from millstream_server.archive.manifests.names import PartitionFolder
from millstream_server.archive.marker.binding import ArchiveBinding
from millstream_server.archive.store.errors import StoreError
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.storage.log.log import Log
from millstream_server.storage.model.aborted import AbortedTransaction


class EvictedSegments:
    """Bypasses the block cache, because a backup reads each byte once. Raises ServiceError."""

    def __init__(self, context: BrokerContext, log: Log) -> None:
        self._context = context
        self._log = log

    async def within(self, start_offset: int, end_offset: int) -> list[range]:
        """Return the offsets of the segments that lie within a range."""
        # After an unclean election, the archive may have other records above the local start.
        end_offset = min(end_offset, self._log.local_start_offset)
        return [
            range(entry.base_offset, entry.end_offset)
            for entry in await self._overlapping(start_offset, end_offset)
            if entry.base_offset >= start_offset and entry.end_offset <= end_offset
        ]

    async def entry(self, offsets: range) -> ArchivedSegment | None:
        """Return the segment with exactly these offsets, if there is one."""
        for entry in await self._overlapping(offsets.start, offsets.start + 1):
            if range(entry.base_offset, entry.end_offset) == offsets:
                return entry
        return None

    async def aborted(self, start_offset: int, end_offset: int) -> list[AbortedTransaction]:
        """Return the aborted transactions that overlap the evicted part of a range."""
        found: list[AbortedTransaction] = []
        for entry in await self._overlapping(start_offset, end_offset):
            with self._archive() as (archive, folder):
                found += await archive.manifests.aborted(folder, entry)
        return [
            aborted
            for aborted in found
            if aborted.first_offset < end_offset and aborted.marker_offset >= start_offset
        ]

    async def read_file(self, offsets: range, suffix: str, position: int, length: int) -> bytes:
        """Return a part of a segment's object, or nothing if there is no such object."""
        entry = await self.entry(offsets)
        for ref in (entry.parquet, entry.outline, entry.index, entry.aborted) if entry else ():
            if ref is not None and ref.name.endswith(suffix) and position < ref.size_bytes:
                with self._archive() as (archive, folder):
                    key = folder.key(ref.name)
                    length = min(length, ref.size_bytes - position)
                    return bytes(await archive.store.get_range(key, position, length))
        return b""

    async def _overlapping(self, start_offset: int, end_offset: int) -> list[ArchivedSegment]:
        end_offset = min(end_offset, self._log.local_start_offset)
        if max(start_offset, self._log.start_offset) >= end_offset:
            return []
        with self._archive() as (archive, folder):
            pointer = self._context.cluster.image.archive.pointer(*self._log.key)
            if pointer is None or pointer.end_offset < end_offset:
                raise ServiceError(
                    Reason.STORAGE_ERROR, f"the archive lacks offset {end_offset - 1}"
                )
            head = await archive.manifests.head(folder, pointer)
            entries = archive.manifests.segments(folder, head, start_offset, end_offset)
            return [entry async for entry in entries]

    @contextmanager
    def _archive(self) -> Iterator[tuple[ArchiveBinding, PartitionFolder]]:
        context = self._context
        key = self._log.key
        archive = binding_of(context)
        if archive is None:
            raise ServiceError(
                Reason.INVALID_CONFIG,
                f"the records are archived, but node {context.node_id} has no archive.url",
            )
        if key.topic_id not in context.cluster.image.topics:
            raise ServiceError(Reason.UNKNOWN_TOPIC, "the topic was deleted during the backup")
        try:
            yield archive, PartitionFolder.of(context.cluster.image, *key)
        except StoreError as error:
            raise ServiceError(Reason.STORAGE_ERROR, f"{error}; {error.action}") from None
