"""Runs the tasks of a search worker, each of which reads and scans one chunk."""

import time
from collections.abc import Callable
from functools import cache

from millstream.record import CorruptBatchError
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.fields.parsers.parser_set import ParserSet
from millstream_server.search.results.split_pieces import examine_split_lines
from millstream_server.search.scan.batches.source import BatchSource
from millstream_server.search.scan.block_cache import BlockCache
from millstream_server.search.scan.collectors import kind_of
from millstream_server.search.scan.scan import scan
from millstream_server.search.scan.source import UnreadableError

# A scan stops after this much CPU time, so that searches take turns.
_SCAN_S = 0.1
_BLOCKS = BlockCache()


def run_task(task: pb.ScanTask) -> pb.ScanResult:
    """Read and scan a chunk."""
    if task.HasField("split_lines"):
        return pb.ScanResult(findings=examine_split_lines(task))
    scan_source = _scan_batches if task.HasField("segment") else _sealed_scanner()
    begin_s = time.process_time()
    wall_s = time.monotonic() + _SCAN_S
    cpu_s = begin_s + _SCAN_S
    try:
        # The wall clock is cheaper to read, and passes the limit first.
        result = scan_source(
            task, lambda: time.monotonic() > wall_s and time.process_time() > cpu_s
        )
    except (OSError, CorruptBatchError, UnreadableError) as error:
        return pb.ScanResult(unreadable=str(error).encode("utf-8", "replace").decode())
    finally:
        _BLOCKS.trim()
    outcome = result.missing if result.HasField("missing") else result.response
    outcome.worker_us = round(1e6 * (time.process_time() - begin_s))
    return result


def _scan_batches(task: pb.ScanTask, is_late: Callable[[], bool]) -> pb.ScanResult:
    segment = task.segment
    data = segment.frames
    if not data:
        with open(segment.path, "rb") as file:
            file.seek(segment.position)
            data = file.read(segment.size_bytes)
    kind = kind_of(task.request)
    # Alerts and erasures read each batch once, and batches without a file have no position.
    is_cached = not (kind.is_standing or kind.is_for_erasure or segment.frames)
    source = BatchSource(
        data,
        log_append_time=segment.log_append_time,
        aborted=() if kind.is_for_erasure else segment.aborted,
        blocks=_BLOCKS if is_cached else None,
        segment_id=(task.request.topic, segment.path, ParserSet.decode(task.request.parsers)),
        position=segment.position,
    )
    return pb.ScanResult(response=scan(source, task.request, is_late))


@cache
def _sealed_scanner() -> Callable[[pb.ScanTask, Callable[[], bool]], pb.ScanResult]:
    """Load the Parquet reader on first use, because a search of recent lines does not need it."""
    from millstream_server.runtime.system.production import SystemFiles
    from millstream_server.search.scan.sealed.scanner import SealedScanner

    return SealedScanner(SystemFiles(), _BLOCKS).scan
