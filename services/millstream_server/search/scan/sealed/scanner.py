"""Opens and scans the sealed or archived segment of a task."""

import os
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing, suppress
from itertools import pairwise

from msgspec import msgpack

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.parsers.matching.parser_set import ParserSet
from millstream_server.runtime.system.interfaces import File, Files
from millstream_server.schemas.decoding.registry import NO_SCHEMAS, Schemas
from millstream_server.sealing.parquet.reader import ReadCache, SealedFile
from millstream_server.search.scan.block_cache import BlockCache
from millstream_server.search.scan.hit_cutoff import HitCutoff, Pausing, completed
from millstream_server.search.scan.messages import (
    SCAN_VERSION,
    filter_of,
    report_undecodable,
    unreturned_times,
)
from millstream_server.search.scan.resolved_fields import resolving
from millstream_server.search.scan.scan import pausing_scan
from millstream_server.search.scan.sealed.read_ahead import GROUPS_PER_DOWNLOAD
from millstream_server.search.scan.sealed.segment import SearchedSegment, SegmentCache
from millstream_server.search.scan.sealed.source import SealedRecordSource
from millstream_server.search.scan.source import UnreadableError
from millstream_server.storage.model.errors import NewerFormatError
from millstream_server.storage.model.periods import bounds_within
from millstream_server.storage.sealed.cached import CachedFile, CachedRanges, NotCachedError
from millstream_server.storage.sealed.manifest import (
    CorruptFileError,
    RangeReader,
    UndecodableBatch,
)

_decode_cached = msgpack.Decoder(CachedRanges).decode


class SealedScanner:
    """Keeps footers, summaries, small columns and partly scanned row groups between tasks, but no
    open file, which would occupy disk space after its deletion."""

    def __init__(self, files: Files, blocks: BlockCache | None = None) -> None:
        self._files = files
        self._cache = ReadCache()
        self._blocks = BlockCache() if blocks is None else blocks
        self._segments = SegmentCache()

    def scan(
        self, task: pb.ScanTask, is_late: Callable[[], bool], schemas: Schemas = NO_SCHEMAS
    ) -> pb.ScanResult:
        """Scan a chunk. Raises UnreadableError, RegistryNeeded and OSError."""
        return completed(self.pausing_scan(task, is_late, HitCutoff(), schemas))

    def pausing_scan(
        self, task: pb.ScanTask, is_late: Callable[[], bool], cutoff: HitCutoff, schemas: Schemas
    ) -> Pausing[pb.ScanResult]:
        """Like ``scan``, as a part of a bundle."""
        with ExitStack() as opened:
            try:
                parquet, index = self._files_of(task, opened)
                return (yield from self._scan_files(parquet, index, task, is_late, cutoff, schemas))
            except NotCachedError as error:
                return pb.ScanResult(missing=pb.CacheMiss(ranges=msgpack.encode(error.missing)))

    def _scan_files(
        self,
        parquet: RangeReader,
        index: RangeReader | None,
        task: pb.ScanTask,
        is_late: Callable[[], bool],
        cutoff: HitCutoff,
        schemas: Schemas,
    ) -> Pausing[pb.ScanResult]:
        try:
            file = SealedFile(parquet, self._cache)
        except (CorruptFileError, NewerFormatError) as error:
            raise UnreadableError(str(error)) from error
        request = task.request
        parsers = ParserSet.decode(request.parsers)
        segment = SearchedSegment(
            file, index, self._segments, parsers, resolving(schemas, request), task
        )
        response = yield from _scan_segment(segment, self._blocks, request, is_late, cutoff)
        _report(file.manifest.undecodable, request, response)
        return pb.ScanResult(
            response=response,
            needs_refresh=segment.needs_refresh,
            index_error=segment.index_error,
            plain_groups=segment.schemas.plain_groups,
        )

    def _files_of(
        self, task: pb.ScanTask, opened: ExitStack
    ) -> tuple[RangeReader, RangeReader | None]:
        """Return the Parquet file and the search index."""
        if task.HasField("archived"):
            source = task.archived
            cached_index = self._cached(source.index) if source.index else None
            return self._cached(source.parquet), cached_index
        parquet = self._open(opened, task.sealed.parquet_path)
        index = None
        with suppress(OSError):
            index = self._open(opened, task.sealed.index_path)
        return parquet, index

    def _open(self, opened: ExitStack, path: bytes) -> File:
        return opened.enter_context(closing(self._files.open(os.fsdecode(path), read_only=True)))

    def _cached(self, encoded: bytes) -> CachedFile:
        return CachedFile(self._files, _decode_cached(encoded))


def _scan_segment(
    segment: SearchedSegment,
    blocks: BlockCache,
    request: pb.SearchSpanRequest,
    is_late: Callable[[], bool],
    cutoff: HitCutoff,
) -> Pausing[pb.SearchSpanResponse]:
    offsets = range(request.start_offset, request.end_offset)
    source = SealedRecordSource(segment, request.topic, offsets, unreturned_times(request), blocks)
    if not source.part_count:
        return _no_rows(request)
    try:
        return (yield from pausing_scan(source, request, is_late, cutoff))
    except NotCachedError as error:
        if error.missing.is_index:
            raise
        candidates = segment.may_match(filter_of(request), source.numbers)
        if len(candidates) <= GROUPS_PER_DOWNLOAD:
            raise
        return _divided(segment, source, request, candidates[::GROUPS_PER_DOWNLOAD][1:])


def _divided(
    segment: SearchedSegment,
    source: SealedRecordSource,
    request: pb.SearchSpanRequest,
    borders: Sequence[int],
) -> pb.SearchSpanResponse:
    """Divide a chunk before some row groups. The pieces are downloaded concurrently, and a scan
    that misses the cache repeats little work."""
    response = _no_rows(request)
    for low, high in pairwise([0, *map(source.numbers.index, borders), source.part_count]):
        parts = range(low, high)
        offsets = source.offsets(parts)
        groups = [segment.groups[number] for number in source.numbers[low:high]]
        bounds_ms = [
            bound_ms
            for group in groups
            for bound_ms in bounds_within(group.periods_ms, unreturned_times(request)) or ()
        ]
        response.remaining.add(
            start_offset=offsets.start,
            end_offset=offsets.stop,
            size_bytes=source.size_bytes(parts),
            bound_ms=max(bounds_ms) if request.newest_first else min(bounds_ms),
        )
    return response


def _no_rows(request: pb.SearchSpanRequest) -> pb.SearchSpanResponse:
    probes = pb.ProbeResults(excluded=request.probes.queries)
    return pb.SearchSpanResponse(scan_version=SCAN_VERSION, probes=probes)


def _report(
    batches: Sequence[UndecodableBatch],
    request: pb.SearchSpanRequest,
    response: pb.SearchSpanResponse,
) -> None:
    """Report an undecodable batch in the scanned part of the chunk, since it may have had hits."""
    for batch in batches:
        offset = max(batch.base_offset, request.start_offset)
        if (
            offset < min(batch.next_offset, request.end_offset)
            and batch.max_sort_ms >= unreturned_times(request).start
            and not any(
                rest.start_offset <= offset < rest.end_offset for rest in response.remaining
            )
        ):
            report_undecodable(response, batch.base_offset, batch.reason)
