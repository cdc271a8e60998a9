"""Runs the tasks of a search worker, each of which reads and scans one chunk or a bundle."""

import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import cache, partial

from millstream.record import CorruptBatchError
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.fields.parsers.parser_set import ParserSet
from millstream_server.search.results.split_pieces import examine_split_lines
from millstream_server.search.scan.batches.source import BatchSource
from millstream_server.search.scan.block_cache import BlockCache
from millstream_server.search.scan.collectors import kind_of
from millstream_server.search.scan.scan import scan
from millstream_server.search.scan.source import UnreadableError
from millstream_server.search.task_bundles import SMALL_BYTES

# A scan stops after this much CPU time, so that searches take turns.
_SCAN_S = 0.1
# A bundle leaves its remaining chunks to tasks of their own after its scans have taken this long.
_BUNDLE_S = 0.4
_BLOCKS = BlockCache()

_Scanner = Callable[[pb.ScanTask, Callable[[], bool]], pb.ScanResult]


def run_task(task: pb.ScanTask) -> pb.ScanResult:
    """Read and scan a chunk."""
    if task.HasField("split_lines"):
        return pb.ScanResult(findings=examine_split_lines(task))
    if task.bundled:
        return pb.ScanResult(bundled=_run_bundle(task.bundled))
    return _run_scan(task, _scan_batches if task.HasField("segment") else _sealed_scanner())


def _run_bundle(tasks: Sequence[pb.ScanTask]) -> list[pb.ScanResult]:
    """Filter the chunks together, and then scan each. They share the cost of the first step."""
    from millstream_server.search.results.standing.joint_filter import SmallChunk, filter_jointly

    begin_s = time.process_time()
    sources: dict[int, BatchSource] = {}
    chunks = []
    for index, task in enumerate(tasks):
        with suppress(OSError, CorruptBatchError):  # The scan reads again, and reports the error.
            source = _batch_source(task)
            if (block := source.load_whole(SMALL_BYTES)) is not None:
                sources[index] = source
                chunks.append(SmallChunk(task.request, block))
    filter_jointly(chunks)
    filtered_s = time.process_time()
    results = []
    for index, task in enumerate(tasks):
        results.append(_run_scan(task, partial(_scan_batches, source=sources.get(index))))
        if time.process_time() > filtered_s + _BUNDLE_S:
            break
    responses = [result.response for result in results if result.HasField("response")]
    for response in responses:
        response.worker_us += round(1e6 * (filtered_s - begin_s) / len(responses))
    return results


def _run_scan(task: pb.ScanTask, scan_source: _Scanner) -> pb.ScanResult:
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


def _scan_batches(
    task: pb.ScanTask, is_late: Callable[[], bool], source: BatchSource | None = None
) -> pb.ScanResult:
    return pb.ScanResult(response=scan(source or _batch_source(task), task.request, is_late))


def _batch_source(task: pb.ScanTask) -> BatchSource:
    segment = task.segment
    data = segment.frames
    if not data:
        with open(segment.path, "rb") as file:
            file.seek(segment.position)
            data = file.read(segment.size_bytes)
    kind = kind_of(task.request)
    # Alerts and erasures read each batch once, and batches without a file have no position.
    is_cached = not (kind.is_standing or kind.is_for_erasure or segment.frames)
    return BatchSource(
        data,
        log_append_time=segment.log_append_time,
        aborted=() if kind.is_for_erasure else segment.aborted,
        blocks=_BLOCKS if is_cached else None,
        segment_id=(task.request.topic, segment.path, ParserSet.decode(task.request.parsers)),
        position=segment.position,
    )


@cache
def _sealed_scanner() -> _Scanner:
    """Load the Parquet reader on first use, because a search of recent lines does not need it."""
    from millstream_server.runtime.system.production import SystemFiles
    from millstream_server.search.scan.sealed.scanner import SealedScanner

    return SealedScanner(SystemFiles(), _BLOCKS).scan
