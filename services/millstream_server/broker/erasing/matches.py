"""Collects all matches of an erasure's query in one partition."""

from collections.abc import AsyncIterator, Iterator

from millstream.v1.search_service_pb2 import SearchHit
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import broker_erasure_service_pb2 as pb
from millstream_server.broker.erasing.finding import Found, MatchFinder, Wanted
from millstream_server.broker.replicas.jobs import run_job
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.erasure.offsets import ErasedOffsets, ErasedRun
from millstream_server.erasure.wire import encode_records
from millstream_server.logs.line.fields import STREAM_HEADER
from millstream_server.logs.line.split_lines import SPLIT_HEADER
from millstream_server.logs.queries.workers import Workers
from millstream_server.storage.model.log_key import LogKey

#: An erasure is one record and one message, and every broker decodes it in memory.
RUNS_MAX = 500_000
SAMPLES_MAX = 5
_SAMPLE_LENGTH_MAX = 500
_SAMPLE_HEADERS_MAX, _SAMPLE_HEADER_LENGTH_MAX = 30, 100
_SPLIT_IDS_PER_QUERY = 150
# A deleted topic may have had any offset and leader epoch.
_OFFSET_MAX, _EPOCH_MAX = 2**63 - 1, 2**31 - 1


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
    finder, key = MatchFinder(replicas, workers), LogKey(request.topic_id, request.partition)
    asked, (topic,) = request.wanted, request.wanted.topics
    wanted = Wanted(
        asked.query,
        asked.since_ms if asked.HasField("since_ms") else None,
        asked.until_ms if asked.HasField("until_ms") else None,
        SAMPLES_MAX,
    )
    response = pb.FindMatchesResponse()
    runs: list[ErasedRun] = []
    split_ids: set[str] = set()

    async def collect(scans: AsyncIterator[Found]) -> list[range]:
        covered = []
        async for found in scans:
            if found.covered:
                covered.append(found.covered)
            runs.extend(found.ranges)
            check_run_count(len(runs))
            split_ids.update(found.split_ids)
            response.samples.extend(
                map(_shortened, found.samples[: SAMPLES_MAX - len(response.samples)])
            )
        return covered

    replica, start_offset, epoch = None, _OFFSET_MAX, _EPOCH_MAX
    if not request.is_deleted:
        # A deposed leader lacks the records that its successor has acknowledged with acks=1.
        newest = (await replicas.context.cluster.read_barrier()).partition(*key)
        if newest is None:
            raise ServiceError(Reason.UNKNOWN_TOPIC, "the topic has just been deleted; retry")
        replicas.context.check_session()
        replica = replicas.find(*key)
        replica.state.check_successors_reconciled(newest)
        replica.state.check_high_watermark_current()
        await collect(finder.in_log(replica, wanted))
        start_offset, epoch = replica.log.start_offset, replica.state.leader_epoch
        if (set_aside_lists := replicas.context.archiving.set_aside_lists) is not None:
            response.unscanned_lists.extend(await set_aside_lists(key))
    covered = await collect(finder.in_backup(key, topic, wanted, start_offset))
    for query in _queries_for_pieces(sorted(split_ids)):
        pieces = wanted._replace(query=query, samples_max=0)
        if replica is not None:
            await collect(finder.in_log(replica, pieces))
        end_offset = start_offset if replica is None else replica.log.start_offset
        await collect(finder.in_backup(key, topic, pieces, end_offset))
    response.records.CopyFrom(
        await run_job(replicas.context.reads, lambda: encode_records({key: ErasedOffsets(runs)}))
    )
    starts = [0, *(each.stop for each in covered)]
    ends = [*(each.start for each in covered), start_offset]
    for offsets in filter(None, map(range, starts, ends)):
        response.records.unscanned.add(
            topic_id=key.topic_id,
            partition=key.partition,
            start_offset=offsets.start,
            end_offset=offsets.stop,
            last_epoch=epoch,
        )
    return response


def _queries_for_pieces(split_ids: list[str]) -> Iterator[str]:
    """Yield queries for all pieces of some lines, because an erasure removes whole lines."""
    for start in range(0, len(split_ids), _SPLIT_IDS_PER_QUERY):
        ids = split_ids[start : start + _SPLIT_IDS_PER_QUERY]
        yield " OR ".join(f'headers.{SPLIT_HEADER}==="{each}"' for each in ids)


def _shortened(hit: SearchHit) -> SearchHit:
    """Return a sample with the beginnings of a record's value and headers."""
    sample = SearchHit(topic=hit.topic)
    whole, short = hit.record, sample.record
    short.partition, short.offset = whole.partition, whole.offset
    short.timestamp_ms = whole.timestamp_ms
    short.value_text = whole.value.decode(errors="replace")[:_SAMPLE_LENGTH_MAX]
    for header in whole.headers[:_SAMPLE_HEADERS_MAX]:
        if header.name != STREAM_HEADER:
            short.headers.add(
                name=header.name[:_SAMPLE_HEADER_LENGTH_MAX],
                value=header.value[:_SAMPLE_HEADER_LENGTH_MAX],
            )
    return sample
