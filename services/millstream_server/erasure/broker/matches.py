"""Collects all matches of an erasure's query in one partition."""

from collections.abc import AsyncIterator
from functools import partial

from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import broker_erasure_service_pb2 as pb
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.resources.jobs import run_job
from millstream_server.cluster.erasures.wire import encode_records
from millstream_server.erasure.broker.finding import FoundMatches, MatchFinder, WantedRecords
from millstream_server.erasure.broker.places import has_unscanned_backup
from millstream_server.erasure.broker.split_lines import SplitLineFinder
from millstream_server.erasure.planning.samples import SAMPLES_MAX, shortened
from millstream_server.erasure.planning.scanned_offsets import divide_set_aside, unscanned_offsets
from millstream_server.logs.parsers.topic_parsers import parsers_for
from millstream_server.schemas.decoding import SchemaUse
from millstream_server.search.language.erasure_query import erasure_filter
from millstream_server.search.language.positions import everywhere
from millstream_server.search.results.unreadable import UnreadableTally
from millstream_server.search.scan.messages import schemas_in, used_schemas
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


async def find_matches(
    replicas: Replicas, workers: Workers, request: pb.FindMatchesRequest
) -> pb.FindMatchesResponse:
    """Serve `FindMatches`. The log precedes the backup, so that a trim hides no record."""
    finder = MatchFinder(replicas, workers)
    key = LogKey(request.topic_id, request.partition)
    asked = request.wanted
    (topic,) = request.wanted.topics
    image = await replicas.context.cluster.read_barrier()
    positions, query = erasure_filter(asked.query)
    wanted = WantedRecords(
        query,
        asked.since_ms if asked.HasField("since_ms") else None,
        asked.until_ms if asked.HasField("until_ms") else None,
        SAMPLES_MAX,
        asked.anywhere,
        offsets=None if positions is everywhere else positions(topic, request.partition),
        parsers=parsers_for(image, topic, replicas.context.config.log_topics),
    )
    response = pb.FindMatchesResponse()
    runs: list[ErasedRun] = []
    further: list[ErasedRun] = []
    set_aside: list[ErasedRun] = []
    unreadable = UnreadableTally()
    schemas: set[SchemaUse] = set()

    async def collect(
        scans: AsyncIterator[FoundMatches], matched: list[ErasedRun] = runs
    ) -> list[range]:
        covered = []
        async for found in scans:
            if found.covered:
                covered.append(found.covered)
            if found.unreadable is not None:
                unreadable.add(topic, key.partition, found.unreadable)
            schemas.update(schemas_in(found.used_schemas))
            matched.extend(found.ranges)
            check_run_count(len(matched))
            if len(further) < RUNS_MAX:  # No erasure could hold more.
                further.extend(found.further)
            response.samples.extend(
                map(shortened, found.samples[: SAMPLES_MAX - len(response.samples)])
            )
        return covered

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
        await collect(finder.in_log(replica, wanted))
        start_offset = replica.log.start_offset
        epoch = replica.state.leader_epoch
        in_set_aside = partial(finder.in_set_aside, replica)
        await collect(in_set_aside(wanted), set_aside)
        lines = await SplitLineFinder(in_set_aside, workers, topic, wanted).find()
        set_aside += lines.ranges
        further += lines.further
        response.doubtful_offsets.extend(lines.doubtful_offsets)
        response.samples.extend(lines.samples[: SAMPLES_MAX - len(response.samples)])
        await _add_unscanned_copies(replicas, replica, response)
    covered = await collect(finder.in_backup(key, topic, wanted, start_offset))

    async def scan_again(wanted: WantedRecords) -> AsyncIterator[FoundMatches]:
        if replica is not None:
            async for found in finder.in_log(replica, wanted):
                yield found
        end_offset = start_offset if replica is None else replica.log.start_offset
        async for found in finder.in_backup(key, topic, wanted, end_offset):
            yield found

    lines = await SplitLineFinder(scan_again, workers, topic, wanted).find()
    response.doubtful_offsets.extend(lines.doubtful_offsets)
    response.samples.extend(lines.samples[: SAMPLES_MAX - len(response.samples)])

    def summarize() -> None:
        own = ErasedOffsets(runs + lines.ranges)
        partitions: dict[PartitionId, ErasedOffsets] = {key: own}
        if replica is not None and set_aside:
            log = replica.log
            offsets = range(log.start_offset, log.end_offset)
            shared, apart = divide_set_aside(set_aside, offsets, log.epochs.epoch_of, own, epoch)
            partitions = {key: own | shared, set_aside_id(*key): apart}
        response.records.CopyFrom(encode_records(partitions))
        response.further_record_count = ErasedOffsets(further + lines.further).count

    await run_job(replicas.context.reads, summarize)
    response.used_schemas.extend(used_schemas(schemas))
    response.unreadable_count = unreadable.count
    response.first_unreadable = unreadable.first
    for offsets in unscanned_offsets(covered, start_offset):
        response.records.unscanned.add(
            topic_id=key.topic_id,
            partition=key.partition,
            start_offset=offsets.start,
            end_offset=offsets.stop,
            last_epoch=epoch,
        )
    return response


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
