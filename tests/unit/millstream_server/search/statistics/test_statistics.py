"""Statistics are correct, and do not depend on how lines are stored or divided."""

import json
import sys
from fractions import Fraction
from random import Random

import pytest

from millstream._search.results import count_from_proto
from millstream_protocol.errors import ServiceError
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.search.statistics.distinct import DistinctValues
from millstream_server.search.statistics.partial import StatisticsPlan
from millstream_server.search.statistics.percentiles import GAMMA
from millstream_server.search.terms.elements import LineLimits, LineShares
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.memory_search import MemoryCluster
from tests.fakes.sealed_search import SealedLog, UnsealedLog
from tests.fakes.statistics_reference import SQL, access_lines, check_against_duckdb
from tests.fakes.stored_batches import stored_batch

pytestmark = pytest.mark.slow

ODD_VALUES = [
    *('"12ms"', '"-"', '""', '"7"', '"NaN"', "NaN", "null", '"null"', "true", "{}", '{"a":1}'),
    *("[]", '[1,2.5,"x"]', "[3]", "1e999", "1e300", "-1e300", "5e-324", "1.50", "2.0", "1E3"),
    *("-0.0", "0", '"007"', "1" * 30, '"\\ud800"', f'"{"x" * 300}"', "0.1000000000000000000001"),
]


def logs_of(lines, folder):
    records = [(offset, time_ms, None, line, []) for offset, (time_ms, line) in enumerate(lines)]
    batches = [stored_batch(records[at : at + 100]) for at in range(0, len(records), 100)]
    return UnsealedLog(batches), SealedLog(folder, batches, files=2, group_bytes=40_000)


async def statistics_of(lines, *names):
    result = await MemoryCluster(logs=[lines[::2], lines[1::2]]).search(count={"statistics": names})
    return [*count_from_proto(result.counts[0], names).stats.values()], result.progress.warnings


@pytest.mark.sampled
@pytest.mark.parametrize(("query", "every_ms"), [("", None), ("bytes>=30000", 2000)])
async def test_sealed_and_unsealed_statistics_agree_with_duckdb(query, every_ms, tmp_path):
    lines, random = access_lines(6000), Random(1)
    count = {"fields": ["path"], "statistics": list(SQL), "interval_ms": every_ms}
    results = []
    for log in logs_of(lines, tmp_path):
        results.append(await log.search(query, count=count))
        log.is_late = lambda: random.random() < 0.2
        results.append(await log.search(query, count=count))
    for result in results:
        assert (result.counts, result.progress.warnings) == (results[0].counts, [])
    groups = [count_from_proto(group, SQL) for group in results[0].counts]
    check_against_duckdb(groups, lines, tmp_path, every_ms=every_ms, where=query or "true")


@pytest.mark.parametrize("seed", range(12))
async def test_columns_read_odd_values_as_the_parser_does(seed, tmp_path):
    random = Random(seed)
    usual = (
        lambda: random.randrange(-900, 900),
        lambda: f"{random.uniform(-9, 9):.{random.randrange(18)}f}",
        lambda: GAMMA ** random.randrange(-600, 600),
        lambda: random.getrandbits(random.choice((4, 52, 56))),
    )[seed % 4]
    values = [usual() if random.random() < 0.94 else random.choice(ODD_VALUES) for _ in range(1500)]
    forms = ['{"n":%s,"level":"warn"}'] * 30 + ["ERROR took n=%s, or so", '{"other":%s}']
    lines = [(NOW_MS, (random.choice(forms) % value).encode()) for value in values]
    names = ["sum(n)", "avg(n)", "min(n)", "max(n)", "p10(n)", "p50(n)", "p90(n)", "sum(level)"]
    names += ["distinct(n)", "distinct(level)"] * (seed >= 8)
    partial = (plan := StatisticsPlan(names)).new()
    for _, line in lines:
        parsed = ParsedLine("logs", None, line, ())
        [(_, texts)] = LineShares(parsed, [], plan.inputs, LineLimits(1), is_exact=True).groups
        partial.add(texts)
    for log in logs_of(lines, tmp_path):
        (group,) = (await log.search(count={"statistics": names})).counts
        assert list(group.statistics) == plan.results(partial)


@pytest.mark.parametrize(
    ("numbers", "total"),
    [
        ([0.1, 0.2], 0.3),
        ([1e300, 1e-300, -1e300], 1e-300),
        ([2**64, 2**64, 1], 2**65 + 1),
        ([1e308, 1e308], 2 * 10**308),
    ],
)
async def test_a_sum_is_exact(numbers, total):
    assert await statistics_of([{"n": n} for n in numbers], "sum(n)") == ([total], [])


async def test_a_sum_of_long_fractions_is_rounded_once(tmp_path):
    random = Random(1)
    numbers = [round(random.uniform(-1e7, 1e7), random.randrange(14)) for _ in range(1000)]
    for log in logs_of([(NOW_MS, json.dumps({"n": n}).encode()) for n in numbers], tmp_path):
        (group,) = (await log.search(count={"statistics": ["sum(n)"]})).counts
        assert group.statistics[0].value == float(sum(Fraction(repr(n)) for n in numbers))


async def test_percentiles_keep_their_error_over_the_range_of_doubles():
    numbers = [sign * 10.0**power for sign in (-1, 1) for power in range(-245, 245)]
    numbers = sorted(numbers + [sys.float_info.max] * 20)
    percents = (1, 25, 49, 50, 99, 100)
    found, _ = await statistics_of([{"n": n} for n in numbers], *(f"p{p}(n)" for p in percents))
    assert found == pytest.approx([numbers[10 * p - 1] for p in percents], rel=0.01, abs=0)


@pytest.mark.sampled
@pytest.mark.parametrize("count", [2000, 2001, 40_000, 300_000])
def test_distinct_values_merge_without_loss_and_keep_their_error(count):
    random, whole, merged = Random(count), DistinctValues(), DistinctValues()
    whole.add(hashes := [random.getrandbits(64) for _ in range(count)])
    for some in (hashes[:50], hashes[::2], hashes[1:-9:2], hashes[-50:]):
        (part := DistinctValues()).add(some)
        merged.merge(part)
    estimate, error = merged.count()
    assert (merged, error == 0) == (whole, count <= 2000)
    assert abs(estimate - count) <= error * count


async def test_values_that_are_not_numbers_are_skipped_with_a_warning():
    lines = [{"n": n} for n in (1, "2", [3, 4], "12ms", "-", None)] + ["took n=5", {}]
    assert await statistics_of(lines, "avg(n)", "distinct(n)") == (
        [3, 7],
        [
            "Statistics skipped 2 of 7 values of `n`. Only numbers count, and '12ms' is not a "
            "number."
        ],
    )


async def test_a_misspelt_field_gets_one_warning():
    assert await statistics_of([{"bytes": 1}], "sum(byts)", "distinct(byts)") == (
        [None, 0],
        ["No searched line has the field `byts`. Did you mean `bytes`?"],
    )


async def test_a_field_that_only_other_lines_have_gets_a_warning():
    cluster = MemoryCluster(logs=[[{"a": 1}, {"b": 1}]])
    result = await cluster.search("a=1", count={"statistics": ["sum(b)"]})
    assert result.progress.warnings == ["No counted line has a value in the field `b`."]


async def test_a_line_with_too_many_values_for_its_groups_is_reported():
    cluster = MemoryCluster(logs=[[{"a": list(range(1000)), "b": list(range(1000))}]])
    result = await cluster.search(count={"fields": ["a"], "statistics": ["sum(b)"]})
    assert "offset 0 was not counted" in result.progress.failures[0].message


@pytest.mark.parametrize(
    ("count", "message"),
    [
        *(({"statistics": [name]}, "one field") for name in ("", "p95", "sum( )", "sum(a,b)")),
        ({"statistics": ["mean(a)"]}, "unknown function; use sum, avg"),
        ({"statistics": ["p999(a)"]}, "such as p99.9"),
        ({"statistics": ["count(*)"]}, "every group has its count"),
        ({"statistics": ["sum(a)"] * 17}, "at most 16"),
        ({"top": 10_001}, "at most 10000"),
        ({"top_by": "sum(a)"}, "one of the statistics"),
    ],
)
async def test_an_invalid_count_is_rejected(count, message):
    with pytest.raises(ServiceError, match=message):
        await MemoryCluster(logs=[[]]).search(count=count)
