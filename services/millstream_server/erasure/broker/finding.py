"""Finds the records that an erasure removes, wherever the cluster stores them.

Committed records are searched as usual, so the text index rules out most of the archive. Sealed
files have no rows for aborted records, so the offsets of aborted transactions are scanned again as
batches, like those above the last stable offset.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import NamedTuple

from millstream.record.reserved_headers import SPLIT_HEADER
from millstream.v1.search_service_pb2 import SearchHit
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.archive.backup_objects.manifest import BackupGap
from millstream_server.archive.broker.reading.listing import EntryListing
from millstream_server.archive.broker.reading.reads import remote_reads
from millstream_server.archive.broker.rules.conflicts import contradiction
from millstream_server.archive.broker.writing.led_manifest import history_of
from millstream_server.archive.manifests.format import ArchivedSegment, CorruptManifestError
from millstream_server.archive.store.errors import StoreError
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.resources.jobs import run_job
from millstream_server.broker.resources.runs import measure
from millstream_server.broker.state.isolation import READ_COMMITTED, READ_UNCOMMITTED
from millstream_server.erasure.broker.places import (
    OpenBackup,
    backup_listing,
    continuous_backup,
    set_aside_listings,
)
from millstream_server.erasure.planning.scanned_offsets import (
    aborted_offsets,
    intersections,
)
from millstream_server.logs.parsers.matching.parser_set import NO_PARSERS, ParserSet
from millstream_server.search.broker.partition_search import PartitionSearch
from millstream_server.search.workers import Workers
from millstream_server.storage.model.config import LogConfig
from millstream_server.storage.model.erased_offsets import ErasedRun
from millstream_server.storage.model.errors import StorageError
from millstream_server.storage.model.log_key import LogKey
from millstream_server.storage.model.run import BatchRun

_READ_BYTES = 2 * 1024 * 1024
_SAMPLE_BYTES = 64 * 1024
_PIECES_QUERY = f"headers.{SPLIT_HEADER}=*"

_Step = Callable[[pb.SearchSpanRequest], Awaitable[pb.SearchSpanResponse]]


class WantedRecords(NamedTuple):
    """The records to find."""

    query: str
    since_ms: int | None = None
    until_ms: int | None = None
    samples_max: int = 5
    anywhere: bool = False
    #: If set, the scan ignores the query, and lists the pieces of all split lines.
    pieces: pb.PieceListing | None = None
    #: If set, the scan reads only these ascending ranges.
    offsets: Sequence[range] | None = None
    #: The topic's parsers, with which all scans of one partition read the lines.
    parsers: ParserSet = NO_PARSERS

    def ask(self, request: pb.SearchSpanRequest) -> None:
        """Set the filter and the kind of result in the request for a scan."""
        request.parsers = self.parsers.encoded
        if self.pieces is None:
            request.erasure.query = self.query
            request.erasure.anywhere = self.anywhere
            request.erasure_matches.SetInParent()
        else:
            request.query = _PIECES_QUERY
            request.split_pieces.CopyFrom(self.pieces)

    def __repr__(self) -> str:
        """Keep the query out of tracebacks and logs."""
        return "Wanted(...)"


class FoundMatches(NamedTuple):
    """The matches of one scan. Several scans may find a record, but only one has it as a sample."""

    ranges: list[ErasedRun]
    samples: list[SearchHit]
    #: The offsets of an entry whose scan is complete.
    covered: range = range(0)
    #: The records that only an erasure with ``anywhere`` would match.
    further: Sequence[ErasedRun] = ()
    #: The events that would match if conditions ignored their letter case.
    other_case: Sequence[ErasedRun] = ()
    pieces: Sequence[pb.LinePiece] = ()
    #: The records that could be searched only as bytes.
    unreadable: pb.UnreadableRecords | None = None


class _PartitionScans:
    """The scans of one partition."""

    def __init__(self, key: LogKey, topic: str, wanted: WantedRecords) -> None:
        self._key = key
        self._topic = topic
        self._wanted = wanted
        self._sampled: set[int] = set()

    async def run(self, step: _Step, offsets: range) -> AsyncIterator[FoundMatches]:
        """Repeat a step for whatever it leaves of some offsets."""
        wanted = self._wanted
        pending = [(part.start, part.stop) for part in intersections(offsets, wanted.offsets)[::-1]]
        while pending:
            start, end = pending.pop()
            request = pb.SearchSpanRequest(
                topic_id=self._key.topic_id,
                topic=self._topic,
                partition=self._key.partition,
                start_offset=start,
                end_offset=end,
                since_ms=wanted.since_ms,
                until_ms=wanted.until_ms,
                hits_max=wanted.samples_max - len(self._sampled),
                bytes_max=_SAMPLE_BYTES,
                is_archived=True,
            )
            wanted.ask(request)
            self._check(response := await step(request))
            pending += ((rest.start_offset, rest.end_offset) for rest in response.remaining[::-1])
            samples = [hit for hit in response.hits if hit.record.offset not in self._sampled]
            self._sampled.update(hit.record.offset for hit in samples)
            yield FoundMatches(
                _runs_of(response.erasure_matches.matched),
                samples,
                further=_runs_of(response.erasure_matches.further),
                other_case=_runs_of(response.erasure_matches.other_case),
                pieces=response.split_pieces.pieces,
                unreadable=response.unreadable,
            )

    def _check(self, response: pb.SearchSpanResponse) -> None:
        if response.archive_failure:
            raise self._error(Reason.UNAVAILABLE, response.archive_failure)
        if response.error == Reason.INVALID_REQUEST.number:  # Its message quotes the query.
            raise self._error(Reason.INVALID_REQUEST, "the broker cannot parse the query")
        if response.error == Reason.CORRUPT_BATCH.number:
            advice = "exclude it with --since, or trim the topic"
            raise self._error(Reason.CORRUPT_BATCH, f"{response.message}; {advice}")
        if response.error:
            raise self._error(Reason.STORAGE_ERROR, response.message)

    @contextmanager
    def reporting(self) -> Iterator[None]:
        """Turn the errors of stores into ServiceError."""
        try:
            yield
        except (StoreError, StorageError, CorruptManifestError) as error:
            raise self._error(Reason.UNAVAILABLE, str(error)) from None

    def _error(self, reason: Reason, cause: str) -> ServiceError:
        name = f"{self._topic}-{self._key.partition}"
        return ServiceError(reason, f"{name} cannot be scanned completely: {cause}")


class MatchFinder:
    """Its methods raise ServiceError unless they have scanned every record."""

    def __init__(self, replicas: Replicas, workers: Workers) -> None:
        self._replicas = replicas
        self._reader = replicas.reader
        self._workers = workers
        self._search = PartitionSearch(replicas, workers)

    async def in_log(self, replica: Replica, wanted: WantedRecords) -> AsyncIterator[FoundMatches]:
        """Scan a leader's log up to its end."""
        log = replica.log
        epoch = replica.state.leader_epoch
        scans = _PartitionScans(log.key, replica.state.topic, wanted)
        stable_end = self._reader.end_offset(replica, READ_COMMITTED)
        end = log.written_end_offset
        committed = partial(_unless_deleted, replica, self._search.search)
        batches = partial(_unless_deleted, replica, partial(self._scan_batches, replica))
        with scans.reporting():
            self._check_archive(replica)
            work = [
                (committed, range(log.start_offset, stable_end)),
                (batches, range(stable_end, end)),
            ]
            work += [(batches, offsets) async for offsets in self._aborted(replica, stable_end)]
            for step, offsets in work:
                async for found in scans.run(step, offsets):
                    yield found
        replica.check_readable()
        if replica.state.leader_epoch != epoch:
            raise ServiceError(Reason.NOT_LEADER, "the leader changed during the scan")

    async def in_set_aside(
        self, replica: Replica, wanted: WantedRecords
    ) -> AsyncIterator[FoundMatches]:
        """Scan the segments that a leader's archive has set aside."""
        log = replica.log
        scans = _PartitionScans(log.key, replica.state.topic, wanted)
        with scans.reporting():
            async for listing in set_aside_listings(self._replicas, log.key):
                async for found in self._in_listing(scans, listing, log.config, listing.offsets):
                    yield found

    def _check_archive(self, replica: Replica) -> None:
        """Archived records that contradict the log cannot be scanned until they are set aside."""
        context = self._replicas.context
        key = replica.log.key
        status = context.archiving.partitions.get(key)
        reason = status.conflict if status else ""
        if replica.settings.tiering and not reason:  # The status lags behind an election.
            pointer = context.cluster.image.archive.pointer(*key)
            reason = contradiction(history_of(replica), pointer)
        if reason:
            raise StorageError(
                f"{reason}; run `millstream topic resume-archiving {replica.state.topic}` first"
            )

    async def in_backup(
        self,
        key: LogKey,
        topic: str,
        wanted: WantedRecords,
        end_offset: int,
        opened: OpenBackup | None = None,
    ) -> AsyncIterator[FoundMatches]:
        """Scan the records below an offset in a backup, by default in the continuous one. The topic
        may be deleted."""
        scans = _PartitionScans(key, topic, wanted)
        with scans.reporting():
            if end_offset == 0 or not (opened := opened or await continuous_backup(self._replicas)):
                return
            if (backup := await backup_listing(self._replicas.context, opened, key)) is None:
                return
            listing, config = backup
            offsets = range(listing.offsets.start, end_offset)
            async for found in self._in_listing(scans, listing, config, offsets):
                yield found

    async def _in_listing(
        self, scans: _PartitionScans, listing: EntryListing, config: LogConfig, offsets: range
    ) -> AsyncIterator[FoundMatches]:
        archive = self._search.archive
        rows = partial(archive.search_in, listing, config)
        batches = partial(archive.scan_batches, listing, config)
        async for entry in listing.entries(offsets.start, offsets.stop):
            own = range(entry.base_offset, min(entry.end_offset, offsets.stop))
            work: list[tuple[_Step, range]] = [(batches, own)]
            if isinstance(entry, ArchivedSegment):
                aborted = aborted_offsets(await listing.aborted(entry), own)
                work = [(rows, own), *((batches, part) for part in aborted)]
            for step, part in work:
                async for found in scans.run(step, part):
                    yield found
            if not isinstance(entry, BackupGap):
                yield FoundMatches([], [], own)

    async def _aborted(self, replica: Replica, end_offset: int) -> AsyncIterator[range]:
        """Yield ranges that include all aborted records below an offset."""
        log = replica.log
        # In this order, the archive has whatever an eviction removes from the index.
        index = log.aborted
        local_start = log.local_start_offset
        local = partial(aborted_offsets, index, range(local_start, end_offset))
        for offsets in await run_job(self._replicas.context.reads, local):
            yield offsets
        start_offset = log.start_offset
        if start_offset < local_start:
            listing = await remote_reads(self._replicas).access.listing(log.key, local_start - 1)
            async for entry in listing.entries(start_offset, local_start):
                own = range(entry.base_offset, min(entry.end_offset, local_start))
                for offsets in aborted_offsets(await listing.aborted(entry), own):
                    yield offsets

    async def _scan_batches(
        self, replica: Replica, request: pb.SearchSpanRequest
    ) -> pb.SearchSpanResponse:
        """Scan the first batches of some offsets, whether or not they are committed."""
        log = replica.log
        start = request.start_offset
        end = request.end_offset

        def read() -> BatchRun:
            if start < replica.last_stable_offset:
                read = partial(self._reader.read, replica, READ_UNCOMMITTED, verified=True)
                return read(start, _READ_BYTES, end)
            return measure(
                log.read(start, _READ_BYTES, log.written_end_offset, verified=True), start
            )

        run = await self._reader.read_on_pool(replica, start, read, lambda run: len(run.data))
        if not run.data:
            raise ServiceError(Reason.NOT_LEADER, "the log was truncated during the scan")
        source = pb.SegmentSource(
            frames=bytes(run.data), log_append_time=log.config.log_append_time
        )
        task = pb.ScanTask(request=request, segment=source)
        task.request.end_offset = min(end, run.next_offset)
        if (result := await self._workers.run(task)).HasField("unreadable"):
            raise StorageError(result.unreadable)
        if run.next_offset < end:
            result.response.remaining.add(start_offset=run.next_offset, end_offset=end)
        return result.response


async def _unless_deleted(
    replica: Replica, step: _Step, request: pb.SearchSpanRequest
) -> pb.SearchSpanResponse:
    """Run a step for the offsets that are still in the log."""
    while (start := max(request.start_offset, replica.log.start_offset)) < request.end_offset:
        request.start_offset = start
        try:
            response = await step(request)
        except ServiceError:
            if replica.log.start_offset <= start:
                raise
        else:
            if response.error != Reason.OFFSET_OUT_OF_RANGE.number:
                return response
    return pb.SearchSpanResponse()


def _runs_of(matched: Iterable[pb.MatchedRun]) -> list[ErasedRun]:
    return [ErasedRun(run.start_offset, run.end_offset, run.leader_epoch) for run in matched]
