"""The work of a search grows with its hits plus its partitions, and its memory stays bounded."""

import tracemalloc
from collections import Counter
from contextlib import ExitStack, suppress
from random import Random
from types import SimpleNamespace

import pytest

from millstream.record import parse_header
from millstream.v1 import search_service_pb2 as search_pb
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.runtime.system.cache_budget import CacheBudget
from millstream_server.runtime.text.log_topics import LogTopics
from millstream_server.search.gather.memory import MergeMemory
from millstream_server.search.gather.position import PartitionRange, SearchPosition
from millstream_server.search.gather.search import Search
from millstream_server.search.scan.batches.source import BatchSource
from millstream_server.search.scan.block_cache import BlockCache
from millstream_server.search.scan.scan import scan
from millstream_server.storage.batches import kafka_records
from tests.fakes.memory_search import MemoryCluster
from tests.fakes.stored_batches import framed, stored_batch, stored_kafka_batch
from tests.fakes.traced_memory import start_tracing
from tests.suites import cases

pytestmark = pytest.mark.slow

both_orders = pytest.mark.parametrize("newest_first", [False, True])
both_formats = pytest.mark.parametrize("batch_of", [stored_batch, stored_kafka_batch])


class CountingLeaders:
    """Scans partitions in memory, which are given as their timestamps, and counts the work."""

    def __init__(
        self,
        partitions,
        per_batch,
        batch_of=stored_batch,
        line=b"x" * 300,
        late=False,
        cache_bytes=1 << 26,
    ):
        self.partitions = partitions
        self.work = Counter()
        self._late = late
        self._batches = []
        self._blocks = BlockCache(CacheBudget(cache_bytes))
        for times_ms in partitions:
            records = [(offset, time_ms, None, line, []) for offset, time_ms in enumerate(times_ms)]
            starts = range(0, len(records), per_batch)
            batches = [batch_of(records[start : start + per_batch]) for start in starts]
            self._batches.append([(parse_header(batch), batch) for batch in batches])

    def count(self, ranges):
        return 1

    async def log_ranges(self, ranges, *, wait):
        return {
            partition: pb.LogRange(
                end_offset=len(times_ms), size_bytes=300 * len(times_ms), newest_ms=max(times_ms)
            )
            for partition, times_ms in zip(ranges, self.partitions, strict=True)
        }

    async def search_chunk(self, partition, request):
        batches = self._batches[partition.number]
        before = [batch for header, batch in batches if header.next_offset <= request.start_offset]
        covering = [
            batch
            for header, batch in batches[len(before) :]
            if header.base_offset < request.end_offset
        ]
        source = BatchSource(
            framed(*covering),
            blocks=self._blocks,
            segment_id=partition.number,
            position=len(framed(*before)),
        )
        response = scan(source, request, is_late=lambda: self._late)
        self.work.update(scans=1, hits=len(response.hits))
        return response


def responses_of(leaders, memory_bytes, **fields):
    """Start a search whose clock stands still, so that it never responds just to be prompt."""
    context = SimpleNamespace(
        clock=SimpleNamespace(monotonic_ms=lambda: 0),
        memory_bytes=memory_bytes,
        log_topics=LogTopics(),
        routing=SimpleNamespace(image=MemoryCluster().image_with({b"id": None})),
        versions=None,
    )
    position = SearchPosition(None, None, 0)
    numbers = range(len(leaders.partitions))
    position.ranges = [PartitionRange("logs", b"id", number) for number in numbers]
    request, memory = search_pb.SearchRequest(**fields), MergeMemory(memory_bytes)
    return Search(context, leaders, memory, request, None, position, []).responses()


async def work_of(leaders, newest_first, memory_bytes=1 << 24, limit=None):
    """Search, check the hits, and return the work."""
    records = []
    async for response in responses_of(
        leaders, memory_bytes, newest_first=newest_first, limit=limit
    ):
        records += [hit.record for hit in response.hits]
        leaders.work.update(responses=1)
    expected = [
        (time_ms, number, offset)
        for number, times_ms in enumerate(leaders.partitions)
        for offset, time_ms in enumerate(times_ms)
    ]
    found = [(record.timestamp_ms, record.partition, record.offset) for record in records]
    assert found == sorted(expected, reverse=newest_first)[:limit]
    return leaders.work


@both_orders
@pytest.mark.parametrize("partitions", cases([20, 2000], default=[20]))
async def test_hits_of_partitions_written_at_the_same_time_are_scanned_once(
    partitions, newest_first
):
    hits = 20_000
    dealt_out = [range(first, hits, partitions) for first in range(partitions)]
    work = await work_of(CountingLeaders(dealt_out, 50), newest_first, memory_bytes=1 << 20)
    assert work["hits"] <= 1.05 * hits
    assert work["scans"] <= hits / 10 + 2 * partitions
    # Each response has a cursor with all partitions.
    assert work["responses"] * partitions <= hits + 3 * partitions


@both_orders
async def test_a_small_limit_is_divided_among_the_partitions(newest_first):
    dealt_out = [range(first, 6000, 30) for first in range(30)]
    work = await work_of(CountingLeaders(dealt_out, 50), newest_first, limit=100)
    assert work["hits"] <= 300
    assert work["scans"] <= 30


@both_orders
async def test_a_partition_with_more_than_its_share_of_hits_needs_one_more_scan(newest_first):
    in_turn = [range(first, first + 200) for first in range(0, 6000, 200)]
    work = await work_of(CountingLeaders(in_turn, 50), newest_first, limit=100)
    assert work["hits"] <= 400
    assert work["scans"] <= 31


@pytest.mark.sampled
@both_orders
async def test_a_busy_partition_gets_longer_scans_than_its_quiet_neighbors(newest_first):
    leaders = CountingLeaders([range(10_000), *[(0, 10_000)] * 200], 1000)
    work = await work_of(leaders, newest_first, memory_bytes=1 << 20)
    assert work["scans"] <= 200 + 50


@both_orders
async def test_unordered_hits_are_scanned_at_most_once_for_each_memory_that_they_fill(newest_first):
    leaders = CountingLeaders([Random(1).sample(range(4000), 4000)], 100)
    work = await work_of(leaders, newest_first, memory_bytes=400_000)
    assert work["hits"] <= 4 * 4000


@pytest.mark.sampled
@both_orders
async def test_lines_larger_than_their_share_are_scanned_at_most_twice(newest_first):
    dealt_out = [range(first, 500, 50) for first in range(50)]
    leaders = CountingLeaders(dealt_out, 5, line=b"x" * 10_000)
    work = await work_of(leaders, newest_first, memory_bytes=100_000)
    assert work["hits"] <= 2 * 500


@pytest.mark.full
async def test_the_waiting_hits_stay_within_the_memory_limit():
    random, memory_bytes = Random(1), 1 << 20
    unordered = [random.sample(range(1000), 50) for _ in range(20)]
    leaders = CountingLeaders(unordered, 5, line=b"x" * 5000, cache_bytes=0)
    start_tracing()
    try:
        hits = [len(response.hits) async for response in responses_of(leaders, memory_bytes)]
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert sum(hits) == 1000
    assert peak_bytes < 2.5 * memory_bytes


def test_searches_of_many_partitions_share_a_limited_reserve_of_memory():
    memory = MergeMemory(16)
    for _ in range(2):
        with suppress(ConnectionError), ExitStack() as searches:
            partitions = (499, 500, 2000, 50_000, 2000)
            granted = [searches.enter_context(memory.granted(count)) for count in partitions]
            assert granted == [16, 32, 64, 48, 16]
            raise ConnectionError


@both_orders
@both_formats
async def test_ten_hits_of_a_large_batch_take_one_scan(batch_of, newest_first):
    work = await work_of(CountingLeaders([range(5000)], 5000, batch_of), newest_first, limit=10)
    assert (work["scans"], work["hits"]) == (1, 10)


@pytest.mark.sampled
@both_orders
@both_formats
async def test_scans_grow_if_the_first_hits_are_at_the_far_end_of_a_batch(batch_of, newest_first):
    leaders = CountingLeaders([range(5000, 0, -1)], 5000, batch_of)
    assert (await work_of(leaders, newest_first, limit=10))["scans"] < 20


@both_orders
@pytest.mark.parametrize("per_batch", [50, 5000])
async def test_a_search_with_a_limit_builds_only_its_hits_from_shuffled_times(
    per_batch, newest_first
):
    leaders = CountingLeaders([Random(1).sample(range(5000), 5000)], per_batch)
    work = await work_of(leaders, newest_first, limit=10)
    assert (work["scans"], work["hits"]) == (1, 10)


@pytest.mark.sampled
@both_orders
async def test_late_scans_of_a_large_batch_decode_little_more_than_they_return(
    monkeypatch, newest_first
):
    leaders = CountingLeaders([range(5000)], 5000, stored_kafka_batch, line=b"x", late=True)
    decode = kafka_records.decode

    def counted_decode(data, count, name_errors, **options):
        leaders.work.update(decoded=count)
        return decode(data, count, name_errors, **options)

    monkeypatch.setattr(kafka_records, "decode", counted_decode)
    work = await work_of(leaders, newest_first)
    assert work["scans"] <= 64
    assert work["decoded"] <= 2 * 5000
