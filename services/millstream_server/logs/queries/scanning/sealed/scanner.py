"""Opens and scans the sealed segment of a task."""

import os
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing, suppress
from functools import partial
from typing import Any

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.queries.scanning.scan import SCAN_VERSION, report_undecodable, scan
from millstream_server.logs.queries.scanning.sealed.segment import SearchedSegment
from millstream_server.logs.queries.scanning.sealed.shared_groups import sealed_steps
from millstream_server.logs.queries.scanning.sealed.source import SealedSource
from millstream_server.logs.queries.scanning.shared.shared_scan import shared_scan
from millstream_server.logs.queries.scanning.source import UnreadableError
from millstream_server.logs.queries.scanning.time_range import unreturned_times
from millstream_server.runtime.system.interfaces import File, Files
from millstream_server.sealing.parquet.reader import ReadCache, Recent, SealedFile
from millstream_server.storage.model.errors import NewerFormatError
from millstream_server.storage.sealed.manifest import CorruptFileError, Undecodable

_ROW_CACHE_BYTES = 64 << 20
_SUMMARY_CACHE_BYTES = 32 << 20


class SealedScanner:
    """Keeps footers, summaries and partly scanned row groups between tasks, but no open file, which
    would occupy disk space after its deletion."""

    def __init__(self, files: Files) -> None:
        self._files = files
        self._cache = ReadCache(row_bytes=_ROW_CACHE_BYTES)
        self._summaries: Recent[Any] = Recent(_SUMMARY_CACHE_BYTES)

    def scan(self, task: pb.ScanTask, is_late: Callable[[], bool]) -> pb.ScanResult:
        """Scan a chunk. Raises UnreadableError and OSError."""
        request, index = task.request, None
        with ExitStack() as opened:
            try:
                file = SealedFile(self._open(opened, task.sealed.parquet_path), self._cache)
            except (CorruptFileError, NewerFormatError) as error:
                raise UnreadableError(str(error)) from error
            with suppress(OSError):
                index = self._open(opened, task.sealed.index_path)
            segment = SearchedSegment(file, index, self._summaries)
            offsets = range(request.start_offset, request.end_offset)
            source = SealedSource(segment, offsets, unreturned_times(request))
            if not source.block_count:
                response = _no_rows(request)
            elif request.standing:
                steps = partial(sealed_steps, segment, source.numbers)
                response = shared_scan(source, request, is_late, steps)
            else:
                response = scan(source, request, is_late)
        _report(file.manifest.undecodable, request, response)
        return pb.ScanResult(response=response, needs_refresh=segment.needs_refresh)

    def _open(self, opened: ExitStack, path: bytes) -> File:
        return opened.enter_context(closing(self._files.open(os.fsdecode(path), read_only=True)))


def _no_rows(request: pb.SearchSpanRequest) -> pb.SearchSpanResponse:
    probes = pb.ProbeResults(excluded=request.probes)
    return pb.SearchSpanResponse(scan_version=SCAN_VERSION, probes=probes)


def _report(
    batches: Sequence[Undecodable], request: pb.SearchSpanRequest, response: pb.SearchSpanResponse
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
