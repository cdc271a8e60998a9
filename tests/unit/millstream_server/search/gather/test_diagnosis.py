"""A search says when its query cannot work on the lines, and claims no more than it knows."""

from unittest.mock import Mock

import pytest

from millstream.v1.search_service_pb2 import SearchCounting
from millstream_protocol.v1.partition_search_service_pb2 import ProbeRequest, SearchSpanResponse
from millstream_server.search.gather import diagnosis
from millstream_server.search.gather.diagnosis import FieldDiagnosis
from millstream_server.search.scan import row_filter
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.memory_search import MemoryCluster

LINE = {"level": "info", "status_code": 200, "took": "5ms", "user": None}
NO_LEVEL = "has a known level. Search such lines for a word instead, such as `error`."
NO_STATUS = "No searched line has the field `status`. Did you mean `status_code`?"


async def warnings_of(cluster, query="", **fields):
    progress = (await cluster.search(query, **fields)).progress
    assert set(progress.warnings) <= set(progress.hints)
    return list(progress.warnings)


@pytest.mark.parametrize(
    ("query", "warning"),
    [
        ("status>=500", NO_STATUS),
        ("status!=200", NO_STATUS),
        ("info OR NOT status=*", NO_STATUS),
        ("@key.id=7", "No searched line has a key that is a JSON object with the member `id`."),
        ("Took=5ms", "No searched line has the field `Took`. Did you mean `took`?"),
        (
            "zone=a",
            "No searched line has the field `zone`. Their fields include `level`, `status_code`",
        ),
        (
            "took>1",
            "No searched line has a number in the field `took`. Fields with numbers include",
        ),
    ],
)
async def test_a_missing_field_or_number_is_reported(query, warning):
    (found,) = await warnings_of(MemoryCluster(logs=[[LINE] * 100]), query)
    assert found.startswith(warning)


@pytest.mark.parametrize(
    "query", ["level>=error", "absent status_code>=500", "user=null", "@topic=x", "rare=2"]
)
async def test_a_field_in_a_skipped_line_is_not_reported(query):
    cluster = MemoryCluster(logs=[[*[LINE] * 2000, {"rare": 1}, LINE]], empty=[[]])
    assert await warnings_of(cluster, query) == []


async def test_all_missing_fields_share_one_pass_over_the_hits(monkeypatch):
    decide_lines = Mock(wraps=row_filter.decide_lines)
    monkeypatch.setattr(row_filter, "decide_lines", decide_lines)
    # This escape may hide any name, so the prefilter excludes no line.
    cluster = MemoryCluster(logs=[[r'{"id":"x","message":"\u0061"}'] * 60])
    query = " OR ".join(["id=x", *(f"other{number}=x" for number in range(10))])
    assert len(await warnings_of(cluster, query)) == 10
    assert decide_lines.call_count == 2  # The other pass is the query's.


async def test_fields_that_are_each_in_another_hit_are_not_reported(monkeypatch):
    monkeypatch.setattr(diagnosis, "_SAMPLES_MAX", 0)
    cluster = MemoryCluster(logs=[[*[LINE] * 60, {"one": 1}, {"two": 2}, LINE]])
    await cluster.search("NOT (one=0 OR two=0 OR three=0)")
    ((request, response),) = cluster.scans
    assert request.probes.hits_only
    assert [probe.partition("=")[0] for probe in response.probes.matched] == ["one", "two"]


async def test_a_count_by_a_missing_field_is_reported():
    cluster = MemoryCluster(logs=[[LINE]])
    assert await warnings_of(cluster, count={"fields": ["status", "level"]}) == [NO_STATUS]


async def test_every_topic_needs_levels_but_one_topic_with_a_field_is_enough():
    cluster = MemoryCluster(app=[[LINE], ["hi"]], plain=[["it broke"]])
    assert await warnings_of(cluster, "level>=info") == [f"No searched line of `plain` {NO_LEVEL}"]
    assert await warnings_of(cluster, "status_code=500") == []


async def test_only_the_lines_in_the_time_range_are_judged():
    cluster = MemoryCluster(logs=[[LINE, "hi", LINE]])
    times = {"since": str(NOW_MS + 1), "until": str(NOW_MS + 2)}
    assert await warnings_of(cluster, "level=info", **times) == [f"No searched line {NO_LEVEL}"]
    assert await warnings_of(cluster, "zone=a", until=str(NOW_MS)) == []


async def test_a_warning_that_rests_on_a_sample_says_so_and_never_contradicts_a_hit():
    cluster = MemoryCluster(logs=[[*["in the zone"] * 3000, "zone=b"]])
    (warning,) = await warnings_of(cluster, "zone=a")
    assert warning.startswith("No line in a sample of the searched lines has the field `zone`.")
    assert await warnings_of(cluster, "zone=b") == []


async def test_a_search_for_words_takes_no_sample():
    cluster = MemoryCluster(logs=[[LINE] * 100])
    await cluster.search("rare OR words")
    assert [response.probes.sampled_lines for _, response in cluster.scans] == [0]


@pytest.mark.parametrize(
    "name", ["a:b", '"', "\\", "{a}", "-a", "OR", "OR\n", "a=1", "*", " ", "x.level"]
)
async def test_a_field_with_any_name_can_be_probed(name):
    result = await MemoryCluster(logs=[[{name: None}]]).search(count={"fields": [name]})
    assert [list(group.values) for group in result.counts] == [["null"]]
    assert not result.progress.warnings


@pytest.mark.parametrize(
    ("query", "name", "advice"),
    [
        ("service=web", "respnseTime", "Did you mean `responseTime`?"),
        ("", "responsetime", "Did you mean `responseTime`?"),
        ("", "@route", "can supply the field `path`."),
    ],
)
async def test_the_advice_for_a_missing_field_does_not_depend_on_the_first_lines(
    query, name, advice
):
    lines = [*[LINE] * 101, {"service": "web", "responseTime": 1}, *[LINE] * 100]
    (warning,) = await warnings_of(MemoryCluster(logs=[lines]), query, count={"fields": [name]})
    assert warning.endswith(advice)


@pytest.mark.parametrize(
    ("query", "hint"), [("route=/cart", "`@route`?"), ("word=502", "`word=<…>")]
)
async def test_a_missing_field_that_resembles_a_term_of_the_language_gets_a_hint(query, hint):
    result = await MemoryCluster(logs=[[{"path": "/cart"}]]).search(query)
    [warning] = result.progress.warnings
    assert f"Did you mean {hint}" in warning


@pytest.mark.parametrize(
    ("query", "may_be_rare"),
    [
        ("query_time>2", True),
        ("ms>2", True),
        ("exception=*", True),
        ("servce=shop", False),
        ("serivce=shop", False),
        ("Msg=x", False),
        ("route=/orders", False),
        ("level>=error", False),
    ],
)
def test_a_missing_field_may_be_rare_unless_it_looks_like_a_mistake(query, may_be_rare):
    diagnosis = FieldDiagnosis(query, SearchCounting())
    probes = ProbeRequest()
    diagnosis.ask("logs", probes)
    sample = {"sampled_lines": 100, "fields": ["time", "query", "query_type", "msg", "service"]}
    diagnosis.take("logs", probes, SearchSpanResponse(scan_version=1, probes=sample))
    diagnosis.conclude(is_complete=False)
    [warning] = diagnosis.warnings
    assert diagnosis.may_await_rare_lines(warning) == may_be_rare
