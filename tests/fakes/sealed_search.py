"""Runs the broker's search over one partition, as batches, sealed files or archived files."""

import os
import re
from itertools import pairwise
from pathlib import Path

from msgspec import msgpack

from millstream.record import parse_header
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.parsers.matching.parser_set import NO_PARSERS
from millstream_server.runtime.system.production import SystemFiles
from millstream_server.sealing.worker.run import run_job
from millstream_server.search.scan.batches.source import BatchSource
from millstream_server.search.scan.resolved_fields import resolving
from millstream_server.search.scan.scan import scan
from millstream_server.search.scan.sealed.scanner import SealedScanner
from millstream_server.storage.sealed.cached import (
    CachedExtent,
    CachedRanges,
    MissingRanges,
    RemoteFile,
)
from millstream_server.storage.sealed.jobs import PlainSource, RewriteJob, Rewritten, SealedPaths
from tests.fakes.events import Events
from tests.fakes.memory_search import MemoryCluster
from tests.fakes.stored_batches import covered, framed


class UnsealedLog(MemoryCluster):
    def __init__(self, batches, aborted=(), *, events=None):
        super().__init__(logs=[[]])
        #: The registry, which may grow after the records are sealed.
        self.events = events or Events()
        self.batches, self.aborted = batches, tuple(aborted)
        self.end = covered(batches)[1]

    async def log_ranges(self, ranges, *, wait):
        return dict.fromkeys(ranges, pb.LogRange(end_offset=self.end))

    async def search_chunk(self, partition, request):
        covering = [
            batch
            for batch in self.batches
            if (header := parse_header(batch)).next_offset > request.start_offset
            and header.base_offset < request.end_offset
        ]
        schemas = resolving(self.events.schemas(), request)
        source = BatchSource(framed(*covering), aborted=self.aborted, schemas=schemas)
        return scan(source, request, self.is_late)


class SealedLog(UnsealedLog):
    def __init__(
        self,
        folder,
        batches,
        aborted=(),
        *,
        files=1,
        group_bytes=4000,
        parsers=NO_PARSERS,
        events=None,
        **options,
    ):
        """``options`` are further fields of each ``RewriteJob``."""
        super().__init__(batches, aborted, events=events)
        self.parsers = parsers
        #: The paths of each sealed segment, by its offsets.
        self.segments = {}
        for low, high in pairwise(len(batches) * part // files for part in range(files + 1)):
            plain, offsets = folder / f"{low}.log", covered(batches[low:high])
            source = PlainSource(
                str(plain), plain.write_bytes(framed(*batches[low:high])), *offsets
            )
            paths = SealedPaths(*(f"{plain}.{kind}" for kind in SealedPaths.__struct_fields__))
            job = RewriteJob(
                (source,),
                paths,
                False,
                0,
                self.aborted,
                group_bytes=group_bytes,
                parsers=parsers.encoded,
                schema_registry=self.events.registry.encoded,
                **options,
            )
            assert isinstance(result := run_job(job, SystemFiles()), Rewritten), result
            self.segments[range(*offsets)] = paths
        self.restart_worker()

    def restart_worker(self):
        self._scanner = SealedScanner(SystemFiles())
        self.needs_refresh = False

    async def search_chunk(self, partition, request):
        chunk, divided = (request.start_offset, request.end_offset), pb.SearchSpanResponse()
        for offsets, paths in self.segments.items():
            start, end = max(chunk[0], offsets.start), min(chunk[1], offsets.stop)
            if (start, end) == chunk:
                return self._scan(request, paths)
            if start < end:
                divided.remaining.add(start_offset=start, end_offset=end)
        return divided

    def _scan(self, request, paths):
        source = {
            "parquet_path": os.fsencode(paths.parquet),
            "index_path": os.fsencode(paths.index),
        }
        result = self._scanner.scan(
            pb.ScanTask(request=request, sealed=source), self.is_late, self.events.schemas()
        )
        self.needs_refresh |= result.needs_refresh
        self.scans.append((request, result.response))
        return result.response


class ArchivedLog(SealedLog):
    """Each scan begins with an empty cache, and receives exactly the bytes that it misses."""

    #: A broker ignores the request, because it never rewrites an archived file for a search.
    may_need_refresh = False

    def restart_worker(self):
        super().restart_worker()
        #: The ``MissingRanges`` of each round trip.
        self.downloads = []

    async def search_chunk(self, partition, request):
        response = await super().search_chunk(partition, request)
        for rest in response.remaining:
            rest.is_archived = True
        return response

    def _scan(self, request, paths):
        parquet, index = _PartialFile(paths.parquet), _PartialFile(paths.index)
        while True:
            source = {"parquet": parquet.view(), "index": index.view()}
            result = self._scanner.scan(
                pb.ScanTask(request=request, archived=source), self.is_late, self.events.schemas()
            )
            if result.HasField("response"):
                assert self.may_need_refresh or not result.needs_refresh
                return result.response
            self.downloads.append(
                missing := msgpack.decode(result.missing.ranges, type=MissingRanges)
            )
            (index if missing.file == index.file else parquet).load(missing.ranges)


class _PartialFile:
    def __init__(self, path):
        self._data = Path(path).read_bytes()
        self._is_loaded = bytearray(len(self._data))
        self.file = RemoteFile(path, len(self._data))

    def load(self, ranges):
        for position, length in ranges:
            self._is_loaded[position : position + length] = b"1" * length

    def view(self):
        runs = [run.span() for run in re.finditer(b"1+", self._is_loaded)]
        extents = tuple(CachedExtent(start, end, data=self._data[start:end]) for start, end in runs)
        return msgpack.encode(CachedRanges(self.file, extents))
