"""A broker's search workers. They run the scans of erasures on the simulated disk."""

import asyncio
import os
from contextlib import closing

from millstream.record import CorruptBatchError
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.runtime.system.interfaces import Files
from millstream_server.schemas.decoding.registry import KnownSchemas, Schemas
from millstream_server.search.scan.source import UnreadableError
from millstream_server.search.workers import Workers

# The log can change during this time.
_QUEUED_S = 0.01


class SimSearchWorkers(Workers):
    """Starts no process."""

    def __init__(self, files: Files) -> None:
        super().__init__(1)
        self._files = files
        self._known = KnownSchemas()

    async def run(self, task: pb.ScanTask) -> pb.ScanResult:
        """See ``Workers``."""
        return await self._supplied(task, self._execute)

    async def _execute(self, encoded: bytes) -> bytes:
        # Most schedules need not import pyarrow.
        from millstream_server.search.tasks import with_schemas

        await asyncio.sleep(_QUEUED_S)
        try:
            result = with_schemas(pb.ScanTask.FromString(encoded), self._known, self._scan)
        except (OSError, CorruptBatchError, UnreadableError) as error:
            result = pb.ScanResult(unreadable=str(error))
        return result.SerializeToString()

    def _scan(self, task: pb.ScanTask, schemas: Schemas) -> pb.ScanResult:
        from millstream_server.search.scan.batches.source import BatchSource
        from millstream_server.search.scan.resolved_fields import resolving
        from millstream_server.search.scan.scan import scan
        from millstream_server.search.scan.sealed.scanner import SealedScanner

        if not task.HasField("segment"):
            return SealedScanner(self._files).scan(task, lambda: False, schemas)
        segment = task.segment
        if not (data := segment.frames):
            with closing(self._files.open(os.fsdecode(segment.path), read_only=True)) as file:
                data = file.read(segment.position, segment.size_bytes)
        source = BatchSource(
            data,
            log_append_time=segment.log_append_time,
            aborted=(),
            schemas=resolving(schemas, task.request),
        )
        return pb.ScanResult(response=scan(source, task.request, lambda: False))
