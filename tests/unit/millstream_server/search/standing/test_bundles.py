"""The small scans of many partitions share a task, and each keeps its own result."""

import asyncio
from random import Random

import pytest

from millstream.record import parse_header
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.parsers.matching.parser_set import ParserSet
from millstream_server.runtime.system.worker_pool import WorkerPool
from millstream_server.schemas.decoding.registry import KnownSchemas
from millstream_server.search import tasks
from millstream_server.search.results.standing import collector, joint_count
from millstream_server.search.results.standing.query_count import QueryCount
from millstream_server.search.scan import record_block
from millstream_server.search.standing.reading.reader import _identified
from millstream_server.search.standing.windows.tally_columns import (
    labels_by_tally,
    newest_by_tally,
)
from millstream_server.search.tasks import run_task
from millstream_server.search.workers import Workers
from millstream_server.storage.batches.compacted_batches import placed_like
from tests.fakes.events import Events
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.parsed_lines import rule
from tests.fakes.schema_sources import field, record
from tests.fakes.standing_cluster import span_line
from tests.fakes.stored_batches import covered, framed, records_in, stored_batch
from tests.unit.millstream_server.search.scan.test_sealed_results import (
    FIELDS,
    random_log,
    random_request,
)
from tests.waiting import until

TIERS = [{"start_ms": 0, "width_ms": 1 << 50}]


@pytest.fixture(autouse=True)
def _nothing_is_late(monkeypatch):
    monkeypatch.setattr(QueryCount, "_is_late", lambda _: False)
    monkeypatch.setattr(collector, "_STEP_S", 1e9)
    monkeypatch.setattr(joint_count, "_COUNTING_S", 1e9)
    monkeypatch.setattr(tasks, "_SCAN_S", 1e9)
    monkeypatch.setattr(tasks, "_BUNDLE_S", 1e9)


@pytest.fixture
def submitted(monkeypatch):
    """The number of chunks in each task. The topic `crash` ends its worker."""
    sizes = []

    async def submit(pool, data, owner):
        task = pb.ScanTask.FromString(data)
        topics = [each.request.topic for each in task.bundled or [task]]
        sizes.append(len(topics))
        await asyncio.sleep(0)
        if "crash" in topics:
            raise ServiceError(Reason.UNAVAILABLE, "a worker exited")
        return run_task(task).SerializeToString()

    monkeypatch.setattr(WorkerPool, "submit", submit)
    return sizes


def task_of(topic, batches, rules):
    start, end = covered(batches)
    data = framed(*batches)
    standing = {"queries": [{"tiers": TIERS, **each} for each in rules]}
    request = pb.SearchSpanRequest(
        topic=topic, start_offset=start, end_offset=end, standing=standing, is_urgent=True
    )
    return pb.ScanTask(request=request, segment={"frames": data, "size_bytes": len(data)})


def errors(count, topic="logs", queries=("level=error", "absent")):
    records = [(offset, NOW_MS, None, b"level=error disk full", []) for offset in range(count)]
    return task_of(topic, [stored_batch(records)], [{"query": query} for query in queries])


def counts(result):
    return [sum(each.columns.counts) for each in result.response.standing.results]


def groups(result):
    """Return the count and the newest line of each group, which may have several tallies."""
    columns = result.columns
    lines = list(zip(columns.newest_ms, columns.newest_offsets, strict=True))
    found = {}
    for labels, count, newest in zip(
        labels_by_tally(columns), columns.counts, newest_by_tally(columns, lines), strict=True
    ):
        _, key = _identified(labels, by_signature=False)
        total, last = found.get(key, (0, ()))
        found[key] = total + count, max(last, *newest)
    return found, result.loss, sorted(result.warnings)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_a_bundle_gives_the_results_of_separate_scans(seed):
    random = Random(seed)
    batches, aborted = random_log(random)
    records = records_in(*batches)
    queries = [random_request(random, records)["query"] for _ in range(12)]
    queries += ["topic=logs", "@topic=web", "NOT @topic=web", "@topic=*", "("]
    queries += ['"@topic": ""', '"@topic": "web"', '"topic": ""', '"topic": "web"']
    rules = [{"query": query, "fields": random.sample(FIELDS, 1)} for query in queries]
    rules += [{"fields": ["@topic"]}, {"statistic": "p90(status)"}, {"by_signature": True}]
    bundled = []
    for start in range(0, len(batches), 4):
        topic = random.choice(("logs", "web"))
        task = task_of(topic, batches[start : start + 4], random.sample(rules, 17))
        task.request.start_offset += random.randrange(2)
        task.request.probes.queries.extend(["level>=trace", "status=*", "absent=*"])
        for transaction in aborted:
            task.segment.aborted.add(
                producer_id=transaction.producer_id,
                first_offset=transaction.first_offset,
                marker_offset=transaction.marker_offset,
            )
        bundled.append(task)
    results = run_task(pb.ScanTask(bundled=bundled)).bundled
    assert any(any(counts(result)) for result in results)
    for task, result in zip(bundled, results, strict=True):
        response = run_task(task).response
        assert result.response.probes == response.probes
        alone = response.standing.results
        assert list(map(groups, result.response.standing.results)) == list(map(groups, alone))


def test_a_bundle_extracts_its_fields_once(monkeypatch):
    parsed = []
    table_of = record_block.table_of

    def noted_table_of(lines, names):
        parsed.append(len(lines))
        return table_of(lines, names)

    monkeypatch.setattr(record_block, "table_of", noted_table_of)
    results = run_task(pb.ScanTask(bundled=[errors(110), errors(120), errors(5)])).bundled
    assert list(map(counts, results)) == [[110, 0], [120, 0], [5, 0]]
    assert parsed == [235]


def lines_task(topic, *values, lag_ms=0, first_offset=0):
    records = [(at, NOW_MS - lag_ms, None, one, []) for at, one in enumerate(values, first_offset)]
    batch = stored_batch(records)
    batch = placed_like(batch, parse_header(batch)._replace(append_timestamp_ms=NOW_MS))
    rules = [
        {"query": "disk", "by_signature": True},
        {"statistic": "distinct(n)", "fields": ["host"]},
    ]
    task = task_of(topic, [batch], [*rules, rules[0], {"query": "n=2"}])
    task.request.standing.checks_arrivals = True
    return task


@pytest.mark.parametrize("count", [1, 60])
def test_usual_chunks_need_no_scan_of_their_own(monkeypatch, count):
    bundled = [
        lines_task("a", *[b"disk n=1 host=x"] * count),
        lines_task("b", *[b"disk n=2 host=x"] * count),
        lines_task("c", b"other n=3", lag_ms=100_000, first_offset=70),
    ]
    alone = [run_task(task).response.standing for task in bundled]
    monkeypatch.delattr(joint_count, "scan")
    results = run_task(pb.ScanTask(bundled=bundled)).bundled
    assert [result.response.standing for result in results] == alone
    assert [each.is_timely for each in alone] == [True, True, False]


@pytest.mark.parametrize("counting_s", [-1, 1e9])
def test_a_warning_in_a_bundle_concerns_only_its_own_chunk(monkeypatch, counting_s):
    monkeypatch.setattr(joint_count, "_COUNTING_S", counting_s)
    bundled = [lines_task("new", b"disk n=2"), lines_task("deep", b'{"n":' * 100_000)]
    new, deep = run_task(pb.ScanTask(bundled=bundled)).bundled
    assert counts(new) == [1, 1, 1, 1]
    assert not any(result.warnings for result in new.response.standing.results)
    warnings = [text for result in deep.response.standing.results for text in result.warnings]
    assert "Some lines of `deep` were searched as plain text" in warnings[0]


def test_each_chunk_of_a_bundle_is_read_with_its_own_parsers():
    bundled = [errors(30, queries=["device=disk"]) for _ in range(4)]
    for task in bundled[::2]:
        task.request.parsers = ParserSet([rule(format="<_> <device> full")]).encoded
    results = run_task(pb.ScanTask(bundled=bundled)).bundled
    assert list(map(counts, results)) == [[30], [0], [30], [0]]


def test_a_corrupt_or_missing_segment_fails_only_its_own_chunk(tmp_path):
    corrupt, missing = errors(30), errors(30)
    corrupt.segment.frames = corrupt.segment.frames.replace(b"disk", b"desk")
    missing.segment.frames, missing.segment.path = b"", bytes(tmp_path / "missing")
    results = run_task(pb.ScanTask(bundled=[errors(30), corrupt, missing, errors(40)])).bundled
    assert list(map(counts, results)) == [[30, 0], [], [], [40, 0]]
    assert [bool(result.unreadable) for result in results] == [False, True, True, False]


async def test_concurrent_small_scans_share_tasks(submitted):
    results = await asyncio.gather(*map(Workers(1).run, map(errors, range(1, 41))))
    assert list(map(counts, results)) == [[count, 0] for count in range(1, 41)]
    assert submitted == [32, 8]


async def test_large_scans_and_scans_of_one_query_are_not_bundled(submitted):
    await asyncio.gather(*map(Workers(1).run, [errors(300), errors(1, queries=["slow"])] * 2))
    assert submitted == [1, 1, 1, 1]


async def test_a_chunk_that_crashes_its_worker_fails_no_other_chunk(submitted):
    calls = map(Workers(1).run, [errors(1, "crash"), errors(2)])
    failure, result = await asyncio.gather(*calls, return_exceptions=True)
    assert (failure.reason, counts(result), submitted) == (Reason.UNAVAILABLE, [2, 0], [2, 1, 1])


async def test_the_rest_of_a_slow_bundle_is_scanned_separately(submitted, monkeypatch):
    monkeypatch.setattr(tasks, "_BUNDLE_S", -1)
    results = await asyncio.gather(*map(Workers(1).run, map(errors, (1, 2, 3))))
    assert (list(map(counts, results)), submitted) == ([[1, 0], [2, 0], [3, 0]], [3, 1, 1])


@pytest.mark.parametrize(("cancelled", "expected"), [(1, [2, 1]), (2, [1])])
async def test_a_bundle_is_cancelled_only_with_its_last_call(submitted, cancelled, expected):
    before, workers = asyncio.all_tasks(), Workers(1)
    calls = [asyncio.create_task(workers.run(errors(1))) for _ in range(2)]
    await asyncio.sleep(0)
    for call in calls[:cancelled]:
        call.cancel()
    await until(lambda: asyncio.all_tasks() <= before)
    assert all(counts(call.result()) == [1, 0] for call in calls[cancelled:])
    assert counts(await workers.run(errors(3))) == [3, 0]
    assert submitted == expected


def test_a_bundle_counts_long_spans_at_their_ends_and_finds_them_timely():
    start_ms = NOW_MS - 3_600_000
    batch = stored_batch([(0, start_ms, None, span_line(start_ms, 3_600_000).encode(), [])])
    batch = placed_like(batch, parse_header(batch)._replace(append_timestamp_ms=NOW_MS))
    task = task_of("otlp-traces", [batch], [{"query": "level=error"}])
    task.request.standing.has_spans = task.request.standing.checks_arrivals = True
    for result in run_task(pb.ScanTask(bundled=[task, task])).bundled:
        assert result.response.standing.is_timely
        assert result.response.standing.results[0].columns.first_ms == [NOW_MS]


def test_each_chunk_of_a_joint_count_resolves_its_own_fields(monkeypatch):
    monkeypatch.setattr(tasks, "_KNOWN_SCHEMAS", KnownSchemas())
    events = Events()
    old = events.add("AVRO", record("Fee", field("amount", "long")), subject="fees")
    events.add("AVRO", record("Fee", field("total", "long", aliases=["amount"])), subject="fees")
    batch = stored_batch([(0, NOW_MS, None, old({"amount": 5}), [])])
    for queries in ["amount=5", "total=5"], ["total=5", "total=5"]:
        bundled = [task_of("fees", [batch], [{"query": query}]) for query in queries]
        results = run_task(pb.ScanTask(bundled=bundled, schema_registry=events.registry.encoded))
        assert [each.response.standing.results[0].columns.counts for each in results.bundled] == [
            [1]
        ] * 2
