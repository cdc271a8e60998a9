"""A query can name partitions and offsets, and then reads only those."""

import json
from random import Random

import pytest
from msgspec.structs import replace

from millstream.record.reserved_headers import SPLIT_HEADER
from millstream.v1 import search_service_pb2 as pb
from millstream.v1.alert_service_pb2 import ALERT_KIND_THRESHOLD, AlertRule
from millstream.v1.erasure_service_pb2 import PlanErasureRequest
from millstream.v1.erasure_service_pb2_grpc import ErasureServiceStub
from millstream.v1.policy_service_pb2 import Policy
from millstream_metadata.metadata_version import LATEST_VERSION
from millstream_protocol.v1.metadata_command_pb2 import AlertRuleRecord
from millstream_server.alerts.decisions.erased_groups import MatchingGroups
from millstream_server.alerts.decisions.rule import rule_of
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.policies.definitions import checked_policy, mentions_for, query_of
from millstream_server.policies.risks import condition_warnings
from millstream_server.search.language.parser import QueryError, split_positions
from millstream_server.search.scan.compiled import compiled
from millstream_server.search.scan.messages import ScanFilter
from tests.fakes.memory_search import MemoryCluster
from tests.fakes.standing_cluster import START_MS, outcome
from tests.unit.millstream_server.search.standing.conftest import leaders  # noqa: F401
from tests.unit.millstream_server.search.test_service import (
    KEPT,
    SMALL,
    call,
    lines,
    next_hits,
    publish,
    search,
)
from tests.waiting import LIMIT_S


def orders():
    return MemoryCluster(orders=[[{"n": n, "odd": n % 2} for n in range(30)] for _ in range(3)])


def places(hits):
    return [(hit.record.partition, hit.record.offset) for hit in hits]


def random_positions(random, depth=0):
    """Return a condition, and the same in Python."""
    kind = random.randrange(6 if depth < 3 else 3)
    if kind >= 3:
        (left, first), (right, second) = (random_positions(random, depth + 1) for _ in range(2))
        if kind == 3:
            return f"NOT {left}", f"(not {first})"
        word = "AND" if kind == 4 else "OR"
        return f"({left} {word} {right})", f"({first} {word.lower()} {second})"
    name, limit = random.choice((("partition", 4), ("offset", 32)))
    number, other = random.randrange(limit), random.randrange(limit)
    if kind == 0:
        return f"@{name} in ({number}, {other})", f"({name} in ({number}, {other}))"
    if kind == 1:
        return f"@record=orders:1@{number}", f"((partition, offset) == (1, {number}))"
    sign = random.choice(("==", "!=", "<", "<=", ">", ">="))
    return f"@{name}{sign}{number}", f"({name}{sign}{number})"


@pytest.mark.parametrize("seed", range(25))
async def test_a_search_reads_and_returns_exactly_the_named_positions(seed):
    random, cluster = Random(seed), orders()
    condition, in_python = random_positions(random)
    named = {
        (partition, offset)
        for partition in range(3)
        for offset in range(30)
        if eval(in_python, {"partition": partition, "offset": offset})
    }
    query = random.choice(("{} odd=1", "(n>=0 AND {}) AND odd=1", "odd=1 ({})")).format(condition)
    expected = sorted(place for place in named if place[1] % 2)
    found, page = [], pb.SearchResponse(progress={"limit_reached": True})
    while page.progress.limit_reached:
        page = await cluster.search(query, limit=7, cursor=page.cursor, newest_first=seed % 2)
        found += places(page.hits)
    assert sorted(found) == expected
    counted = await cluster.search(query, count={})
    assert sum(group.count for group in counted.counts) == len(expected)
    assert not counted.progress.warnings
    for request, _ in cluster.scans:
        assert "@" not in request.query  # The gathering broker applies positions.
        offsets = range(request.start_offset, request.end_offset)
        assert named.issuperset((request.partition, offset) for offset in offsets)


@pytest.mark.parametrize(
    ("query", "rest"),
    [
        ("@partition=1 @offset=3", ""),
        ('a @offset="1" in (x, y)', "a AND in AND (x, y)"),
        ('@offset in (1) extract=<"took <ms> ms">', 'extract=<"took <ms> ms">'),
        ('"@offset"=3 "@partition=1"', '"@offset"=3 "@partition=1"'),
        ("mentions=<both> @offset=1 (a OR b)", "mentions=<both>  (a OR b)"),
    ],
)
def test_the_rest_of_a_query_keeps_its_meaning(query, rest):
    assert split_positions(query).rest == rest


@pytest.mark.parametrize(
    ("query", "problem"),
    [
        ("@offset=1 OR a", "OR cannot apply to a position"),
        ("(@offset=1 a) OR b", "OR cannot apply to a position"),
        ("NOT (@offset=1 a)", "NOT cannot apply to a position"),
        *((f"@offset{end}", "whole number") for end in ("=", "=*", "=-1", "=1.5", "~1", " in ()")),
        *((query, "write a list") for query in ("@offset=1,2", "@offset in (1 2)")),
        *((f"@record{end}", "TOPIC:PARTITION@OFFSET") for end in ("=orders", ">orders:1@3")),
    ],
)
def test_a_position_that_cannot_be_applied_is_an_error(query, problem):
    with pytest.raises(QueryError, match=problem):
        split_positions(query)


OWN_LINES = [{"@offset": 7, "n": 0}, {"@offset": "x", "@record": "r", "n": 1}, {"n": 2}]
OWN_FIELD_QUERIES = {
    "@offset=7": [0],
    "NOT @offset=*": [2],
    "@offset>5 OR n=2": [0, 2],
    "NOT (@record~r n=1)": [0, 2],
    '@offset in (7, "x") extract=<"took <ms> ms">': [0, 1],
}


@pytest.mark.parametrize(("where", "expected"), OWN_FIELD_QUERIES.items())
async def test_a_policy_and_its_preview_read_the_own_fields_of_a_line(where, expected, metadata):
    image = replace(metadata.image, metadata_version=LATEST_VERSION)
    policy = checked_policy(Policy(name="p", topics=["logs"], where=where, drop={}), image)
    term, _ = compiled(ScanFilter(policy.where, mentions=mentions_for(policy)))
    parsed = [ParsedLine("logs", None, json.dumps(line).encode(), ()) for line in OWN_LINES]
    assert [at for at, line in enumerate(parsed) if term.matches(line)] == expected
    found = await MemoryCluster(logs=[OWN_LINES]).search(query_of(policy))
    assert sorted(hit.record.offset for hit in found.hits) == expected
    [warning] = condition_warnings(policy)
    assert "a line's own fields" in warning


@pytest.mark.parametrize(("query", "expected"), OWN_FIELD_QUERIES.items())
async def test_a_rule_of_0_6_keeps_reading_the_own_fields_of_a_line(query, expected, leaders):  # noqa: F811
    leaders.add_partition().append(START_MS, *OWN_LINES)
    definition = AlertRule(kind=ALERT_KIND_THRESHOLD, query=query)
    rule = rule_of(AlertRuleRecord(rule=definition))
    series = leaders.put("rule", query=rule.standing_query(1000).query)
    assert outcome(series.window(await leaders.tick()))[0] == len(expected)
    assert rule.query == query  # Another subject would resolve the rule's alerts.
    newer = rule_of(AlertRuleRecord(rule=definition, names_positions=True))
    assert newer.standing_query(1000).query == query


async def test_a_rule_counts_only_the_named_positions(leaders):  # noqa: F811
    for _ in range(3):
        leaders.add_partition().append(START_MS, "a", "b", "a", "a")
    queries = {"a @partition=1 @offset>0": 2, "a @offset in (0, 1)": 3, "@record=logs:2@1": 1}
    rules = [leaders.put(query, query=query) for query in queries]
    end_ms = await leaders.tick()
    assert [outcome(rule.window(end_ms))[0] for rule in rules] == list(queries.values())


def test_an_erasure_of_a_position_keeps_the_groups_of_alerts():
    groups = MatchingGroups("@record=logs:0@1", lambda _: True)
    assert not groups._is_erased({"topic": "logs", "user": "ann"})
    assert not groups._has_erased_example("ann, bob")


@pytest.mark.slow
async def test_a_broker_finds_follows_and_erases_by_position(start_broker, metadata):
    metadata.change(replace(metadata.image, metadata_version=LATEST_VERSION))
    node = await start_broker(config=SMALL)
    await node.lead("logs", **KEPT)
    await publish(node, lines(*(b"order %d" % number for number in range(10))))
    hits, last = await search(node, query="@partition=0 @offset=3")
    assert (places(hits), last.progress.supports_positions) == ([(0, 3)], True)

    tail = call(node, ["logs"], query="order @offset in (9, 11, 13)", follow=True)
    assert (await next_hits(tail, 1))[0] == [b"order 9"]
    await publish(node, lines(*(b"order %d" % number for number in range(10, 14))))
    assert (await next_hits(tail, 2))[0] == [b"order 11", b"order 13"]
    tail.cancel()

    async def erased_count(query):
        request = PlanErasureRequest(topics=["logs"], query=query)
        responses = ErasureServiceStub(node.channel).PlanErasure(request, timeout=LIMIT_S)
        return sum([response async for response in responses][-1].plan.record_counts.values())

    pieces = [[(SPLIT_HEADER, b"0123456789abcdef")]] * 2
    await publish(node, [(*lines(b"piece")[0][:4], headers) for headers in pieces])
    expected = {
        "@record=logs:0@3": 1,
        "@partition=1": 0,
        "order NOT @offset<10": 4,
        "@offset=15": 2,
    }
    assert {query: await erased_count(query) for query in expected} == expected
