"""Describes the chunks of both tiers to a search. No I/O."""

from collections.abc import Iterable
from typing import TYPE_CHECKING

from millstream_metadata.archive import ArchivePointer
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.search.scan.messages import unreturned_times
from millstream_server.storage.log.chunks import StoredChunk, timestamp_by_type
from millstream_server.storage.log.log import Log
from millstream_server.storage.model.config import LogConfig
from millstream_server.storage.model.periods import bounds_within

if TYPE_CHECKING:
    from millstream_server.archive.manifests.format import ManifestSpan


def archived_chunk(
    config: LogConfig, totals: "ManifestSpan | ArchivePointer", covered: range, wanted: range
) -> StoredChunk:
    """Return the wanted offsets of archived segments, given their totals and their offsets."""
    start = max(covered.start, wanted.start)
    end = min(covered.stop, wanted.stop)
    size_bytes = totals.record_bytes * (end - start) // len(covered)
    newest_ms = timestamp_by_type(config, totals.max_timestamp_ms, totals.append_timestamp_ms)
    periods_ms = () if isinstance(totals, ArchivePointer) else totals.periods_ms
    return StoredChunk(
        start, end, size_bytes, newest_ms, totals.oldest_ms, totals.append_timestamp_ms, periods_ms
    )


def evicted_chunk(log: Log, pointer: ArchivePointer | None, offsets: range) -> StoredChunk:
    """Describe offsets below the local start without the manifest, so that a search of recent lines
    does not depend on the archive."""
    if pointer is None or offsets.start < pointer.start_offset or pointer.end_offset < offsets.stop:
        return StoredChunk(offsets.start, offsets.stop, 0, log.evicted_newest_ms)
    chunk = archived_chunk(
        log.config, pointer, range(pointer.start_offset, pointer.end_offset), offsets
    )
    # The pointer's bounds include records that are still local, and the log's bounds deleted ones.
    times = log.evicted_times
    return chunk._replace(
        newest_ms=min(_known(chunk.newest_ms, log.evicted_newest_ms)),
        last_append_ms=min(_known(chunk.last_append_ms, times.last_append_ms if times else None)),
        periods_ms=times.periods_ms if times else (),
    )


def in_time_range(
    chunks: Iterable[StoredChunk], request: pb.SearchSpanRequest
) -> list[pb.RemainingSpan]:
    """Return the chunks whose timestamps may be in the search's time range."""
    times_ms = unreturned_times(request)
    narrowed = (_within(chunk, times_ms) for chunk in chunks)
    return [
        pb.RemainingSpan(
            start_offset=chunk.start_offset,
            end_offset=chunk.end_offset,
            size_bytes=chunk.size_bytes,
            bound_ms=chunk.newest_ms if request.newest_first else chunk.oldest_ms,
            last_append_ms=chunk.last_append_ms if request.HasField("standing") else None,
        )
        for chunk in narrowed
        if chunk is not None
        and (chunk.newest_ms is None or chunk.newest_ms >= times_ms.start)
        and (chunk.oldest_ms is None or chunk.oldest_ms < times_ms.stop)
    ]


def _within(chunk: StoredChunk, times_ms: range) -> StoredChunk | None:
    """Return a chunk with the bounds of its periods in a time range, or None if it has none there.
    A line from a wrong clock then affects neither which chunks are scanned, nor their order."""
    if not chunk.periods_ms:
        return chunk
    bounds_ms = bounds_within(chunk.periods_ms, times_ms)
    if bounds_ms is None:
        return None
    oldest_ms, newest_ms = bounds_ms
    return chunk._replace(
        oldest_ms=max(_known(oldest_ms, chunk.oldest_ms)),
        newest_ms=min(_known(newest_ms, chunk.newest_ms)),
    )


def _known(*bounds_ms: int | None) -> list[int]:
    return [bound_ms for bound_ms in bounds_ms if bound_ms is not None]
