"""Collects all matches of an erasure's query in one partition."""

from collections.abc import AsyncIterator, Callable, Sequence
from functools import partial

from millstream_metadata.image import Image
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import broker_erasure_service_pb2 as pb
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.resources.jobs import run_job
from millstream_server.cluster.erasures.wire import encode_records
from millstream_server.erasure.broker.finding import FoundMatches, MatchFinder, WantedRecords
from millstream_server.erasure.broker.places import OpenBackup, has_unscanned_backup
from millstream_server.erasure.broker.split_lines import SplitLineFinder
from millstream_server.erasure.planning.samples import SAMPLES_MAX, shortened
from millstream_server.erasure.planning.scanned_offsets import (
    divide_set_aside,
    intersections,
    unscanned_offsets,
)
from millstream_server.logs.parsers.topic_parsers import parsers_for
from millstream_server.search.language.erasure_query import erasure_filter
from millstream_server.search.language.positions import everywhere
from millstream_server.search.results.unreadable import UnreadableTally
from millstream_server.search.workers import Workers
from millstream_server.storage.model.erased_offsets import (
    ErasedOffsets,
    ErasedRun,
    PartitionId,
    set_aside_id,
)
from millstream_server.storage.model.log_key import LogKey

#: An erasure is one record and one message, and every broker decodes it in memory.
RUNS_MAX = 500_000
# A deleted topic may have had any offset and leader epoch.
_OFFSET_MAX = 2**63 - 1
_EPOCH_MAX = 2**31 - 1


def check_run_count(count: int) -> None:
    """Raise ServiceError if one erasure cannot hold this many runs of consecutive records."""
    if count > RUNS_MAX:
        raise ServiceError(
            Reason.INVALID_REQUEST,
            f"more than {RUNS_MAX:,} scattered records match; erase them in several steps, "
            "with --since and --until or with fewer topics",
        )


class _Matches:
    """Collects the scans of one partition into a response."""

    def __init__(
        self, replicas: Replicas, workers: Workers, image: Image, request: pb.FindMatchesRequest
    ) -> None:
        self._workers = workers
        self.key = LogKey(request.topic_id, request.partition)
        asked = request.wanted
        (self.topic,) = asked.topics
        positions, query = erasure_filter(asked.query)
        self.wanted = WantedRecords(
            query,
            asked.since_ms if asked.HasField("since_ms") else None,
            asked.until_ms if asked.HasField("until_ms") else None,
            SAMPLES_MAX,
            asked.anywhere,
            offsets=None if positions is everywhere else positions(self.topic, request.partition),
            parsers=parsers_for(image, self.topic, replicas.context.config.log_topics),
        )
        self.response = pb.FindMatchesResponse()
        self._further: list[ErasedRun] = []
        self._other_case: list[ErasedRun] = []
        self._unreadable = UnreadableTally()

    async def collect(
        self, scans: AsyncIterator[FoundMatches], matched: list[ErasedRun]
    ) -> list[range]:
        """Add the matches to ``matched``, and return the offsets of the scanned backup entries."""
        covered = []
        async for found in scans:
            if found.covered:
                covered.append(found.covered)
            if found.unreadable is not None:
                self._unreadable.add(self.topic, self.key.partition, found.unreadable)
            matched.extend(found.ranges)
            check_run_count(len(matched))
            if len(self._further) < RUNS_MAX:  # No erasure could hold more.
                self._further.extend(found.further)
            if len(self._other_case) < RUNS_MAX:
                self._other_case.extend(found.other_case)
            samples = self.response.samples
            samples.extend(map(shortened, found.samples[: SAMPLES_MAX - len(samples)]))
        return covered

    async def collect_split_lines(
        self, scan: Callable[[WantedRecords], AsyncIterator[FoundMatches]], matched: list[ErasedRun]
    ) -> None:
        """Add the pieces of the matching split lines to ``matched``."""
        response = self.response
        lines = await SplitLineFinder(scan, self._workers, self.topic, self.wanted).find()
        matched += lines.ranges
        self._further += lines.further
        self._other_case += lines.other_case
        response.doubtful_offsets.extend(lines.doubtful_offsets)
        response.samples.extend(lines.samples[: SAMPLES_MAX - len(response.samples)])

    def finish(
        self, partitions: dict[PartitionId, ErasedOffsets], unscanned: Sequence[range], epoch: int
    ) -> pb.FindMatchesResponse:
        """Return the response. This is too slow for the event loop."""
        response = self.response
        response.records.CopyFrom(encode_records(partitions))
        response.further_record_count = ErasedOffsets(self._further).count
        response.other_case_count = ErasedOffsets(self._other_case).count
        response.unreadable_count = self._unreadable.count
        response.first_unreadable = self._unreadable.first
        for offsets in unscanned:
            response.records.unscanned.add(
                topic_id=self.key.topic_id,
                partition=self.key.partition,
                start_offset=offsets.start,
                end_offset=offsets.stop,
                last_epoch=epoch,
            )
        return response


async def find_matches(
    replicas: Replicas, workers: Workers, request: pb.FindMatchesRequest
) -> pb.FindMatchesResponse:
    """Serve `FindMatches`. The log precedes the backup, so that a trim hides no record."""
    finder = MatchFinder(replicas, workers)
    image = await replicas.context.cluster.read_barrier()
    matches = _Matches(replicas, workers, image, request)
    key = matches.key
    topic = matches.topic
    wanted = matches.wanted
    runs: list[ErasedRun] = []
    set_aside: list[ErasedRun] = []
    replica = None
    start_offset = _OFFSET_MAX
    epoch = _EPOCH_MAX
    if not request.is_deleted:
        # A deposed leader lacks the records that its successor has acknowledged with acks=1.
        newest = image.partition(*key)
        if newest is None:
            raise ServiceError(Reason.UNKNOWN_TOPIC, "the topic has just been deleted; retry")
        replicas.context.check_session()
        replica = replicas.find(*key)
        replica.state.check_successors_reconciled(newest)
        replica.state.check_high_watermark_current()
        await matches.collect(finder.in_log(replica, wanted), runs)
        start_offset = replica.log.start_offset
        epoch = replica.state.leader_epoch
        await matches.collect(finder.in_set_aside(replica, wanted), set_aside)
        await matches.collect_split_lines(partial(finder.in_set_aside, replica), set_aside)
        await _add_unscanned_copies(replicas, replica, matches.response)
    covered = await matches.collect(finder.in_backup(key, topic, wanted, start_offset), runs)

    async def scan_again(wanted: WantedRecords) -> AsyncIterator[FoundMatches]:
        if replica is not None:
            async for found in finder.in_log(replica, wanted):
                yield found
        end_offset = start_offset if replica is None else replica.log.start_offset
        async for found in finder.in_backup(key, topic, wanted, end_offset):
            yield found

    await matches.collect_split_lines(scan_again, runs)

    def summarize() -> pb.FindMatchesResponse:
        own = ErasedOffsets(runs)
        partitions: dict[PartitionId, ErasedOffsets] = {key: own}
        if replica is not None and set_aside:
            log = replica.log
            offsets = range(log.start_offset, log.end_offset)
            shared, apart = divide_set_aside(set_aside, offsets, log.epochs.epoch_of, own, epoch)
            partitions = {key: own | shared, set_aside_id(*key): apart}
        deleted = [range(start_offset)] if wanted.offsets is None else wanted.offsets
        unscanned = unscanned_offsets(intersections(range(start_offset), deleted), covered)
        return matches.finish(partitions, unscanned, epoch)

    return await run_job(replicas.context.reads, summarize)


async def find_deleted_matches(
    replicas: Replicas,
    workers: Workers,
    request: pb.FindMatchesRequest,
    backup: OpenBackup,
    deleted: Sequence[range],
) -> pb.FindMatchesResponse:
    """Scan a backup for some ascending offsets that have left the log. The response lists those
    that the backup lacks as unscanned. Raises ServiceError."""
    matches = _Matches(replicas, workers, replicas.context.cluster.image, request)
    matches.wanted = matches.wanted._replace(offsets=deleted)
    finder = MatchFinder(replicas, workers)

    def scan(wanted: WantedRecords) -> AsyncIterator[FoundMatches]:
        return finder.in_backup(matches.key, matches.topic, wanted, deleted[-1].stop, backup)

    runs: list[ErasedRun] = []
    covered = await matches.collect(scan(matches.wanted), runs)
    await matches.collect_split_lines(scan, runs)

    def summarize() -> pb.FindMatchesResponse:
        unscanned = unscanned_offsets(deleted, covered)
        return matches.finish({matches.key: ErasedOffsets(runs)}, unscanned, _EPOCH_MAX)

    return await run_job(replicas.context.reads, summarize)


async def _add_unscanned_copies(
    replicas: Replicas, replica: Replica, response: pb.FindMatchesResponse
) -> None:
    context = replicas.context
    key = replica.log.key
    archiving = context.archiving
    response.unscanned_lists.extend(await archiving.set_aside_lists(key))
    for url in await archiving.abandoned_objects(key):
        response.abandoned_objects.add(node_id=context.node_id, path=url)
    response.has_lost_records = await has_unscanned_backup(replicas, replica)
