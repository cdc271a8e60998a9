"""A search worker: the process that reads and scans chunks for its broker."""

import time

from millstream.record import CorruptBatchError
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.queries.scanning.batch_source import BatchSource
from millstream_server.logs.queries.scanning.scan import scan
from millstream_server.logs.queries.scanning.source import RecordSource
from millstream_server.runtime.system.worker_process import serve

# A scan stops after this much CPU time, so that searches take turns.
_SCAN_S = 0.1


def _open_source(task: pb.ScanTask) -> RecordSource:
    """Open the source that a task describes. Raises OSError and CorruptBatchError."""
    segment = task.segment
    with open(segment.path, "rb") as file:
        file.seek(segment.position)
        data = file.read(segment.size_bytes)
    return BatchSource(data, log_append_time=segment.log_append_time, aborted=segment.aborted)


def run_task(task: pb.ScanTask) -> pb.ScanResult:
    """Read and scan a chunk."""
    begin_s = time.process_time()
    try:
        source = _open_source(task)
        wall_s, cpu_s = time.monotonic() + _SCAN_S, time.process_time() + _SCAN_S
        response = scan(
            source,
            task.request,
            # The wall clock is cheaper to read, and passes the limit first.
            is_late=lambda: time.monotonic() > wall_s and time.process_time() > cpu_s,
        )
    except (OSError, CorruptBatchError) as error:
        return pb.ScanResult(unreadable=str(error).encode("utf-8", "replace").decode())
    response.worker_us = round(1e6 * (time.process_time() - begin_s))
    return pb.ScanResult(response=response)


if __name__ == "__main__":
    serve(lambda task: run_task(pb.ScanTask.FromString(task)).SerializeToString())
