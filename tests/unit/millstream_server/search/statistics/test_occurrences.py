"""The statistic that counts each trace once, and each line without one."""

import json
from collections import defaultdict
from random import Random

import pytest

from millstream_server.logs.fields.traces.ids import TRACE_ID_NAMES
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.memory_search import MemoryCluster
from tests.fakes.sealed_search import ArchivedLog, SealedLog, UnsealedLog
from tests.fakes.stored_batches import stored_batch

pytestmark = pytest.mark.slow

OCCURRENCES = "occurrences(trace_id)"


def spellings(number):
    short = f"{0xABC0_0000_0000_0000 + number:x}"
    return short, short.upper(), short.zfill(32), [short, "-"]


@pytest.mark.parametrize("seed", range(4))
async def test_occurrences_are_the_distinct_ids_and_the_lines_without_one(seed, tmp_path):
    random = Random(seed)
    values = []
    expected = defaultdict(set)
    for offset in range((40, 600, 600, 600)[seed]):
        line = {"service": random.choice(("shop", "bank", "mail")), "message": "failed"}
        number = random.choice((None, random.randrange(60)))
        for name in random.sample(TRACE_ID_NAMES, random.randrange(3)):
            line[name] = random.choice((None, "", "-", "null", "0", "0" * 32, {"a": 1}, [], True))
        for name in random.sample(TRACE_ID_NAMES, random.choice((1, 2))):
            if number is not None:
                line[name] = random.choice(spellings(number))
        expected[line["service"]].add(("line", offset) if number is None else number)
        values.append(json.dumps(line).encode())
    records = [(at, NOW_MS, None, value, []) for at, value in enumerate(values)]
    batches = [stored_batch(records[at : at + 200]) for at in range(0, len(records), 200)]
    log = UnsealedLog(batches)
    if seed >= 2:
        log = (SealedLog, ArchivedLog)[seed - 2](tmp_path, batches, files=2, group_bytes=20_000)
    counting = {"fields": ["service"], "statistics": [OCCURRENCES, "distinct(trace_id)"]}
    result = await log.search(count=counting)
    found = {group.values[0]: group.statistics[0] for group in result.counts}
    assert {name: each.value for name, each in found.items()} == {
        name: len(own) for name, own in expected.items()
    }
    assert not any(each.relative_error or each.skipped_values for each in found.values())


async def test_lines_without_any_trace_id_are_counted_without_a_warning():
    cluster = MemoryCluster(logs=[[{"message": "failed"}] * 70, ["failed"] * 3])
    result = await cluster.search(count={"statistics": [OCCURRENCES]})
    assert result.counts[0].statistics[0].value == 73
    assert not result.progress.warnings


async def test_another_field_counts_only_its_own_ids():
    lines = [{"request_id": "r1", "trace_id": "t1"}, {"request_id": "r1", "otelTraceID": "t2"}]
    lines += [{"request_id": "-", "trace_id": "t3"}, {"request_id": {"a": 1}, "trace_id": "t4"}]
    for repeats in (1, 100):
        counting = {"statistics": [OCCURRENCES, "occurrences(request_id)"]}
        [found] = (await MemoryCluster(logs=[lines * repeats]).search(count=counting)).counts
        assert [each.value for each in found.statistics] == [4, 1 + 2 * repeats]


async def test_many_traces_are_an_estimate_that_says_so():
    lines = [{"trace_id": spellings(number // 2)[0]} for number in range(5000)] + ["failed"] * 500
    result = await MemoryCluster(logs=[lines]).search(count={"statistics": [OCCURRENCES]})
    [found] = result.counts[0].statistics
    assert found.relative_error
    assert found.value == pytest.approx(3000, rel=found.relative_error)


@pytest.mark.parametrize(
    ("top_by", "words"),
    [(OCCURRENCES, "number of requests"), ("", "count"), ("max(n)", "`max(n)`")],
)
async def test_the_note_about_omitted_groups_calls_occurrences_requests(top_by, words):
    lines = [{"service": name, "n": 1} for name in ("shop", "shop", "bank")]
    counting = {"fields": ["service"], "statistics": [OCCURRENCES, "max(n)"], "top": 1}
    result = await MemoryCluster(logs=[lines]).search(count={**counting, "top_by": top_by})
    assert result.progress.cut.message == f"These are the top 1 of 2 by {words}."
