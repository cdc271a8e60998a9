"""A count that omits series returns complete groups, and describes its cut truthfully."""

from random import Random

import pytest

from millstream.v1.search_service_pb2 import SearchCounting
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1.partition_search_service_pb2 import SearchSpanResponse
from millstream_server.search.results.counts import merge as totals
from tests.fakes.memory_search import MemoryCluster
from tests.suites import cases

pytestmark = pytest.mark.slow

STATISTICS = ["sum(n)", "avg(n)", "min(n)", "max(n)", "p90(n)", "distinct(n)"]


def cluster_of(random, ids):
    def line():
        number = random.randrange(random.choice((8, ids)))
        name = f"{random.choice('iiI')}{number}"
        return {"id": name if number % 7 else [name, "x"], "n": random.randrange(-300, 900)}

    return MemoryCluster(logs=[[line() for _ in range(100)] for _ in range(8)])


@pytest.mark.parametrize("top_by", cases(["count", *STATISTICS], default=["count", STATISTICS[0]]))
@pytest.mark.parametrize(("ids", "groups_max"), [(40, 50_000), (40, 100), (2000, 100)])
async def test_the_top_series_are_complete_and_bound_the_rest(top_by, ids, groups_max, monkeypatch):
    cluster = cluster_of(Random(top_by), ids)
    count = {"fields": ["id"], "statistics": STATISTICS, "top_by": top_by}
    scores = {}
    for group in (await cluster.search(count=count)).counts:
        values = dict(zip(STATISTICS, (result.value for result in group.statistics), strict=True))
        scores[group.values[0]] = values.get(top_by, group.count)
    assert list(scores.values()) == sorted(scores.values(), reverse=True)
    count["interval_ms"] = 10
    everything = (await cluster.search(count=count)).counts
    monkeypatch.setattr(totals, "_GROUPS_MAX", groups_max)
    result = await cluster.search(count={**count, "top": 5})
    cut, top = result.progress.cut, {group.values[0] for group in result.counts}
    assert list(result.counts) == [group for group in everything if group.values[0] in top]
    assert cut.returned_series == len(top) == 5
    assert max(scores[name] for name in scores.keys() - top) <= cut.omitted_max
    assert cut.ranking_is_exact == (cut.omitted_max <= min(map(scores.get, top)))
    assert cut.ranking_is_exact != (cut.message in result.progress.warnings)
    assert cut.total_series == (len(scores) if ids == 40 else 0)
    if ids == 40 or top_by in ("count", "max(n)"):
        assert cut.ranking_is_exact


async def test_a_top_that_omits_nothing_is_no_cut():
    result = await MemoryCluster(logs=[["a=1", "a=2"]]).search(count={"fields": ["a"], "top": 2})
    assert (len(result.counts), result.progress.HasField("cut")) == (2, False)


async def test_large_statistics_cut_a_result_only_if_the_client_allows_it():
    cluster = cluster_of(Random(1), 2000)
    cluster.memory_bytes = 5000
    count = {"fields": ["id"], "statistics": STATISTICS}
    with pytest.raises(ServiceError, match="too many groups"):
        await cluster.search(count=count)
    result = await cluster.search(count={**count, "allow_cut": True})
    assert f"cut to the top {len(result.counts)} of" in result.progress.warnings[0]


async def test_a_series_that_is_spread_thinly_is_not_missed_silently(monkeypatch):
    monkeypatch.setattr(totals, "_GROUPS_MAX", 20)
    partitions = [["id=thin", *[f"id={p}-{n}" for n in range(30)] * 3] for p in range(9)]
    result = await MemoryCluster(logs=partitions).search(count={"fields": ["id"], "top": 1})
    assert "an omitted group may reach 9." in result.progress.warnings[0]


async def test_buckets_alone_cannot_be_cut(monkeypatch):
    monkeypatch.setattr(totals, "_GROUPS_MAX", 20)
    with pytest.raises(ServiceError, match="longer interval"):
        await cluster_of(Random(1), 9).search(count={"fields": ["id"], "interval_ms": 1, "top": 1})


@pytest.mark.parametrize(("late_lines", "scans"), [(1, 1), (99, 2)])
def test_a_second_scan_is_needed_only_if_a_late_series_may_be_in_the_top(
    late_lines, scans, monkeypatch
):
    monkeypatch.setattr(totals, "_GROUPS_MAX", 20)
    monkeypatch.setattr(totals, "_SPARE_CANDIDATES", 2)
    chunks = [{"Tea": 3, "tea": 2, **{f"{chunk}-{n}": 1 for n in range(15)}} for chunk in range(9)]
    chunks[-1]["late"] = late_lines
    count = totals.CountTotals(SearchCounting(fields=["id"], top=1), 1 << 20)
    for scan in range(1, scans + 1):
        for chunk in chunks:
            groups = [{"values": [label], "count": lines} for label, lines in chunk.items()]
            list(count.add(SearchSpanResponse(counts={"groups": groups})))
        assert count.needs_second_scan == (scan < scans)
        if scan < scans:
            list(count.begin_second_scan())
    [[top]] = filter(None, count.pieces())
    assert (*top.values, top.count) == (("Tea", 45) if scans == 1 else ("late", 99))
    assert top.bucket_total == 9 * 20 + late_lines
    assert count.cut.ranking_is_exact
    assert 1 <= count.cut.omitted_max < top.count


@pytest.mark.parametrize("statistics", [[], [*STATISTICS, "occurrences(id)"]])
@pytest.mark.parametrize(
    ("fields", "groups_max", "has_overall"),
    [([], 50_000, False), (["n"], 50_000, True), (["n"], 100, False), (["id"], 50_000, False)],
    ids=["one series", "disjoint series", "forgotten series", "overlapping series"],
)
async def test_totals_equal_the_counts_without_buckets(
    statistics, fields, groups_max, has_overall, monkeypatch
):
    cluster = cluster_of(Random(1), 40)
    monkeypatch.setattr(totals, "_GROUPS_MAX", groups_max)

    async def counts(**count):
        return list((await cluster.search(count={"statistics": statistics, **count})).counts)

    top = {"fields": fields, "top": 5} if fields else {}
    expected = await counts(**top, interval_ms=20) + await counts(**top)
    expected += await counts() if has_overall else []
    assert await counts(**top, interval_ms=20, totals=True) == expected
