"""Runs the tasks of a search worker, each of which reads and scans one chunk or a bundle."""

import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import cache
from typing import TYPE_CHECKING

from millstream.record import CorruptBatchError
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.parsers.matching.parser_set import ParserSet
from millstream_server.schemas.decoding.registry import KnownSchemas, RegistryNeeded, Schemas
from millstream_server.schemas.decoding.versions.resolver import histories_of
from millstream_server.search.results.decoded_parts import decoded_parts_of
from millstream_server.search.results.split_pieces import examine_split_lines
from millstream_server.search.scan.batches.source import BatchSource
from millstream_server.search.scan.block_cache import BlockCache
from millstream_server.search.scan.collectors import kind_of
from millstream_server.search.scan.hit_cutoff import HitCutoff, Pausing
from millstream_server.search.scan.resolved_fields import resolving
from millstream_server.search.scan.scan import pausing_scan
from millstream_server.search.scan.shared_probes import SharedProbes
from millstream_server.search.scan.small_chunks import SMALL_BYTES, suits_joint_count
from millstream_server.search.scan.source import UnreadableError

if TYPE_CHECKING:
    from millstream_server.search.results.standing.joint_count import SmallChunk

# A scan stops after this much CPU time, so that searches take turns.
_SCAN_S = 0.1
# A bundle begins no further scan after this time.
_BUNDLE_S = 0.1
# The rest of a jointly counted bundle would have to be counted again.
_COUNTED_BUNDLE_FACTOR = 4
# Hits with the time of the cutoff can exceed the search's limit. A bundle stops at this many.
_BUNDLE_HITS_MAX = 1500
_BLOCKS = BlockCache()
_KNOWN_SCHEMAS = KnownSchemas()

_Scanner = Callable[[pb.ScanTask, Callable[[], bool], HitCutoff, Schemas], Pausing[pb.ScanResult]]


def run_task(task: pb.ScanTask) -> pb.ScanResult:
    """Read and scan a chunk, or the first chunks of a bundle."""
    try:
        return with_schemas(task, _KNOWN_SCHEMAS, _result_of)
    finally:
        _BLOCKS.trim()


def with_schemas(
    task: pb.ScanTask, known: KnownSchemas, run: Callable[[pb.ScanTask, Schemas], pb.ScanResult]
) -> pb.ScanResult:
    """Run a task with its revision of the registry, and report any schemas that it lacked."""
    known.update(task.schema_registry)
    schemas = known.at(task.schema_revision)
    try:
        result = run(task, schemas)
    except RegistryNeeded:
        return pb.ScanResult(needs_registry=True)
    result.met_unknown_schema = schemas.met_unknown
    return result


def _result_of(task: pb.ScanTask, schemas: Schemas) -> pb.ScanResult:
    if task.HasField("split_lines"):
        return pb.ScanResult(findings=examine_split_lines(task))
    if task.HasField("record"):
        return pb.ScanResult(decoded=decoded_parts_of(task.record, schemas))
    if task.HasField("compared"):
        return pb.ScanResult(dropped_fields=histories_of(schemas.current).dropped(task.compared))
    if task.bundled:
        return pb.ScanResult(bundled=_run_bundle(task.bundled, schemas))
    return _TimedScan(task, schemas, HitCutoff()).finish()


def _run_bundle(tasks: Sequence[pb.ScanTask], schemas: Schemas) -> list[pb.ScanResult]:
    begin_s = time.process_time()
    chunks = _jointly_counted(tasks, schemas) if any(map(suits_joint_count, tasks)) else {}
    counting_s = time.process_time() - begin_s
    left_s = _BUNDLE_S * (_COUNTED_BUNDLE_FACTOR if chunks else 1)
    cutoff = HitCutoff(tasks[0].request.needed_hits, backwards=tasks[0].request.newest_first)
    probes = SharedProbes()
    scans = []
    for index, task in enumerate(tasks):
        scan = _TimedScan(task, schemas, cutoff, chunks.get(index), probes)
        scan.advance()
        scans.append(scan)
        left_s -= scan.used_s
        if left_s <= 0 or cutoff.hit_count >= _BUNDLE_HITS_MAX:
            break
    return [scan.finish(shared_s=counting_s / len(scans)) for scan in scans]


def _jointly_counted(tasks: Sequence[pb.ScanTask], schemas: Schemas) -> dict[int, "SmallChunk"]:
    """Count the small chunks together. Returns them by the indexes of their tasks."""
    from millstream_server.search.results.standing.joint_count import SmallChunk, count_jointly

    chunks = {}
    for index, task in enumerate(tasks):
        if suits_joint_count(task) and task.request.standing.queries:
            with suppress(OSError, CorruptBatchError):  # The scan reads again, and reports it.
                chunks[index] = SmallChunk(task.request, _batch_source(task, schemas), SMALL_BYTES)
    count_jointly(list(chunks.values()))
    return chunks


class _TimedScan:
    """A scan and its CPU time, which does not grow while the scan pauses."""

    def __init__(
        self,
        task: pb.ScanTask,
        schemas: Schemas,
        cutoff: HitCutoff,
        chunk: "SmallChunk | None" = None,
        probes: SharedProbes | None = None,
    ) -> None:
        self.used_s = 0.0
        self._request = task.request
        self._probes = probes or SharedProbes()
        self._known_probes = self._probes.remove_matched(task.request)
        self._wall_deadline_s = 0.0
        self._cpu_deadline_s = 0.0
        self._result: pb.ScanResult | None = None
        if task.HasField("segment"):
            self._work = _scan_batches(task, self._is_late, cutoff, schemas, chunk)
        else:
            self._work = _sealed_scanner()(task, self._is_late, cutoff, schemas)

    def advance(self) -> None:
        """Run until the scan pauses or has a result."""
        begin_s = time.process_time()
        self._wall_deadline_s = time.monotonic() + _SCAN_S - self.used_s
        self._cpu_deadline_s = begin_s + _SCAN_S - self.used_s
        try:
            next(self._work)
        except StopIteration as stop:
            self._result = stop.value
            self._probes.note(self._request, stop.value.response.probes)
        except (OSError, CorruptBatchError, UnreadableError) as error:
            self._result = pb.ScanResult(unreadable=str(error).encode("utf-8", "replace").decode())
        self.used_s += time.process_time() - begin_s

    def finish(self, shared_s: float = 0) -> pb.ScanResult:
        """Return the result. ``shared_s`` is the scan's part of the bundle's other work."""
        while self._result is None:
            self.advance()
        result = self._result
        worker_us = round(1e6 * (self.used_s + shared_s))
        if result.HasField("missing"):
            result.missing.worker_us = worker_us
        elif result.HasField("response"):
            result.response.worker_us = worker_us
            result.response.probes.matched.extend(self._known_probes)
        return result

    def _is_late(self) -> bool:
        # The wall clock is cheaper to read, and passes the limit first.
        return (
            time.monotonic() > self._wall_deadline_s and time.process_time() > self._cpu_deadline_s
        )


def _scan_batches(
    task: pb.ScanTask,
    is_late: Callable[[], bool],
    cutoff: HitCutoff,
    schemas: Schemas,
    chunk: "SmallChunk | None",
) -> Pausing[pb.ScanResult]:
    if chunk is not None:
        return pb.ScanResult(response=chunk.finish(is_late))
    source = _batch_source(task, schemas)
    return pb.ScanResult(response=(yield from pausing_scan(source, task.request, is_late, cutoff)))


def _batch_source(task: pb.ScanTask, schemas: Schemas) -> BatchSource:
    segment = task.segment
    data = segment.frames
    if not data:
        with open(segment.path, "rb") as file:
            file.seek(segment.position)
            data = file.read(segment.size_bytes)
    kind = kind_of(task.request)
    parsers = ParserSet.decode(task.request.parsers)
    # Alerts and erasures read each batch once, and batches without a file have no position.
    is_cached = not (kind.is_standing or kind.is_for_erasure or segment.frames)
    return BatchSource(
        data,
        log_append_time=segment.log_append_time,
        aborted=() if kind.is_for_erasure else segment.aborted,
        blocks=_BLOCKS if is_cached else None,
        segment_id=(task.request.topic, segment.path, parsers),
        position=segment.position,
        schemas=resolving(schemas, task.request),
    )


@cache
def _sealed_scanner() -> _Scanner:
    """Load the Parquet reader on first use, because a search of recent lines does not need it."""
    from millstream_server.runtime.system.production import SystemFiles
    from millstream_server.search.scan.sealed.scanner import SealedScanner

    return SealedScanner(SystemFiles(), _BLOCKS).pausing_scan
