"""The scans of one search share the tasks of a worker, and read only the lines that are shown."""

import os
from itertools import count
from random import Random

import pytest

from millstream.v1.search_patterns_pb2 import ListPatternsRequest
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.search import list_patterns, tasks
from millstream_server.search.gather import search
from millstream_server.search.gather.merge import QueuedChunk
from millstream_server.search.gather.scan_window import ScanWindow
from millstream_server.search.results.patterns.examples import DeferredExamples
from millstream_server.search.results.patterns.merge import PatternListing
from millstream_server.search.scan.sealed.block import SealedBlock
from millstream_server.search.task_bundles import TaskBundles
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.memory_search import MemoryCluster
from tests.fakes.sealed_files import Batches
from tests.fakes.sealed_search import ArchivedLog, SealedLog, UnsealedLog
from tests.fakes.stored_batches import framed


@pytest.fixture(autouse=True)
def _nothing_is_late(monkeypatch):
    monkeypatch.setattr(tasks, "_SCAN_S", 1e9)
    monkeypatch.setattr(tasks, "_BUNDLE_S", 1e9)


class BundlingCluster(MemoryCluster):
    """With a folder, the first partition of each topic is sealed."""

    def __init__(self, folder=None, **topics):
        super().__init__(**topics)
        self.bundle_sizes = []
        self._bundles = TaskBundles(self._run)
        self._sealed = {}
        for topic in topics if folder else ():
            (folder / topic).mkdir()
            log = SealedLog(folder / topic, self._batches[topic, 0], group_bytes=600)
            [self._sealed[topic, 0]] = log.segments.values()

    async def _run(self, task):
        result = tasks.run_task(task)
        self.bundle_sizes.append(len(result.bundled) or 1)
        return result

    async def search_chunk(self, partition, request):
        place = partition.topic, partition.number
        task = pb.ScanTask(request=request, segment={"frames": framed(*self._batches[place])})
        if paths := self._sealed.get(place):
            task.sealed.parquet_path = os.fsencode(paths.parquet)
            task.sealed.index_path = os.fsencode(paths.index)
        response = (await self._bundles.run(task)).response
        self.scans.append((request, response))
        return response


@pytest.mark.slow
@pytest.mark.parametrize("spread_ms", [3, 40, 5000])
async def test_the_pages_of_a_bundled_search_have_all_hits_in_order(spread_ms, tmp_path):
    random = Random(spread_ms)

    def lines():
        start_ms = NOW_MS + random.randrange(2 * spread_ms)
        texts = random.choices(["level=info paid", "level=error lost"], k=random.randint(1, 90))
        return [(start_ms + random.randrange(spread_ms), text) for text in texts]

    topics = {name: [lines(), lines(), lines()] for name in "ab"}
    cluster = BundlingCluster(tmp_path, **topics)
    for query in ("", "level=error", "paid"):
        for newest_first in (False, True):
            expected = await MemoryCluster(**topics).search(query, newest_first=newest_first)
            hits, cursor = [], b""
            for limit in (1, 7, 40, 1000):
                page = await cluster.search(
                    query, newest_first=newest_first, limit=limit, cursor=cursor
                )
                hits += page.hits
                cursor = page.cursor
            assert hits == list(expected.hits)
    assert max(cluster.bundle_sizes) == 6


async def test_the_newest_lines_of_many_partitions_take_one_task_and_no_surplus_hit():
    partitions = [[(NOW_MS + 30 * at + own, "paid") for at in range(20)] for own in range(30)]
    cluster = BundlingCluster(logs=partitions)
    found = await cluster.search(newest_first=True, limit=40)
    assert [hit.record.timestamp_ms - NOW_MS for hit in found.hits] == [*range(599, 559, -1)]
    assert cluster.bundle_sizes == [30]
    assert sum(len(response.hits) for _, response in cluster.scans) == 40


async def test_a_bundle_stops_at_many_hits_with_one_time(monkeypatch):
    monkeypatch.setattr(tasks, "_BUNDLE_HITS_MAX", 10)
    topics = {"logs": [[(NOW_MS, "paid")] * 5] * 6}
    cluster = BundlingCluster(**topics)
    expected = await MemoryCluster(**topics).search(limit=28)
    assert (await cluster.search(limit=28)).hits == expected.hits
    assert cluster.bundle_sizes == [2, 2, 2]


@pytest.mark.parametrize("query", ["level>=error", "status>=500 level>=info", "stauts=200"])
async def test_a_bundled_search_has_the_warnings_of_separate_scans(query):
    topics = {"a": [["level=info status=200"], ["plain"]], "b": [["plain"], ["plain"]]}
    expected = (await MemoryCluster(**topics).search(query)).progress
    assert expected.warnings
    assert (await BundlingCluster(**topics).search(query)).progress.hints == expected.hints


@pytest.mark.parametrize(("worker_us", "expected"), [(0, 4), (2000, 32), (45_000, 9), (900_000, 4)])
def test_more_scans_are_in_flight_if_they_are_short(worker_us, expected):
    window = ScanWindow(expects_short_scans=False)
    for _ in range(30):
        window.note(worker_us)
    chunk = QueuedChunk((0, 0, 0), 0, 1, 1)
    assert next(size for size in count() if not window.has_space([chunk] * size, 1, 99)) == expected


async def test_a_long_count_reports_its_groups_so_far(monkeypatch):
    monkeypatch.setattr(search, "_PROGRESS_MS", 0)
    cluster = MemoryCluster(logs=[[{"tag": ["a", "b"]}, {"tag": "a"}]] * 40)
    plain = await cluster.search(count={"fields": ["tag"]})
    found = await cluster.search(count={"fields": ["tag"]}, provisional=True)
    assert (found.counts, found.progress.counted_hits) == (plain.counts, 80)
    assert not plain.provisional_counts
    so_far = {group.values[0]: group.count for group in found.provisional_counts}
    assert so_far == {"a": 8, "b": 4}
    with pytest.raises(ServiceError, match="provisional: needs count"):
        await cluster.search(provisional=True)


def order_batches():
    batches = Batches()
    for text in (b"was paid in full", b"is lost, sadly", b"(ours) has left: ok"):
        batches.add([b"INFO the order %d %s" % (number, text) for number in range(1000, 1200)])
    return batches


async def listed(log, examples=None, leaders=None):
    listing = PatternListing(ListPatternsRequest(), NOW_MS, 1 << 24, examples)
    progress = (await log.search(aggregation=listing, count={})).progress
    list(listing.finish())
    while examples and examples.requests:
        await list_patterns.read_examples(examples, leaders or log)
    [response] = listing.responses(progress)
    return response


@pytest.mark.slow
@pytest.mark.parametrize("kind", [SealedLog, ArchivedLog])
async def test_deferred_examples_equal_those_of_unsealed_lines(kind, tmp_path, monkeypatch):
    monkeypatch.setattr(list_patterns, "_CONCURRENT_SCANS", 2)
    batches = order_batches()
    found = await listed(kind(tmp_path, batches, files=3, group_bytes=99_000), DeferredExamples())
    assert found.patterns == (await listed(UnsealedLog(batches))).patterns
    assert (len(found.patterns), found.progress.warnings) == (3, [])


@pytest.mark.slow
async def test_examples_that_cannot_be_read_cause_a_warning(tmp_path):
    class Unavailable:
        async def search_chunk(self, partition, request):
            raise ServiceError(Reason.UNAVAILABLE, "no leader")

    log = SealedLog(tmp_path, order_batches(), group_bytes=99_000)
    found = await listed(log, DeferredExamples(), Unavailable())
    assert [pattern.count for pattern in found.patterns] == [200] * 3
    assert "lacks the text of 3 examples" in found.progress.warnings[0]


@pytest.mark.slow
@pytest.mark.parametrize("has_own_field", [False, True])
async def test_the_pattern_filter_uses_the_stored_patterns(has_own_field, tmp_path, monkeypatch):
    batches = order_batches()
    if has_own_field:
        batches.add([b'{"message":"other","@pattern":"the order <*> was <*> in full"}'])
    log = SealedLog(tmp_path, batches, group_bytes=99_000)
    if not has_own_field:
        for name in ("values", "values_around", "record"):
            monkeypatch.setattr(SealedBlock, name, None)
    paid = '@pattern="the order <*> was <*> in full"'
    for query, expected in {
        paid: 200 + has_own_field,
        f"level=error OR NOT {paid}": 400,
        f'{paid} OR @pattern==="the order <*> is lost, sadly"': 400 + has_own_field,
    }.items():
        for each in (UnsealedLog(batches), log):
            assert (await each.search(query, count={})).counts[0].count == expected


@pytest.mark.parametrize(
    ("minutes_ago", "expected"), [(range(1, 58), False), (range(1, 12), True), (range(1, 9), True)]
)
async def test_only_a_pattern_that_may_have_changed_needs_the_first_line(minutes_ago, expected):
    lines = [(NOW_MS - 60_000 * minutes, "ERROR disk full") for minutes in minutes_ago] * 5
    listing = PatternListing(ListPatternsRequest(since="1h", new_since="10m"), NOW_MS, 1 << 24)
    await MemoryCluster(logs=[lines]).search(aggregation=listing, count={})
    list(listing.group())
    assert listing.depends_on_first_line() == expected
