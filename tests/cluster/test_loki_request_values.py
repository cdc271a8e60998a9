"""The values that a LogQL query gets from its request: ``__tenant_id__`` and ``now``."""

import time
from functools import partial

import pytest

from millstream.testing import Cluster
from tests.cluster.loki_pushes import as_json, push
from tests.cluster.loki_queries import get

NOW = time.time_ns()
ID = "__tenant_id__"
LINES = {"a": ["a"], "b": ["b", "bb"], "c": ["c"], "fake": ["f"], "logs": ["l", "ll"]}


@pytest.fixture(scope="module")
def address():
    with Cluster() as cluster:
        for tenant, lines in LINES.items():
            body = as_json(({"job": "j"}, [(NOW + at, line) for at, line in enumerate(lines)]))
            assert push(cluster.bootstrap_servers, body, {"X-Scope-OrgID": tenant})[0] == 204
        yield cluster.bootstrap_servers


@pytest.fixture
def ask(address):
    return partial(get, address, headers={"X-Scope-OrgID": "a|b"}, start=NOW, time=NOW + 10**9)


@pytest.mark.parametrize(
    ("query", "tenant"),
    [
        ('{__tenant_id__="a"}', "a"),
        ('{job="j", __tenant_id__=~"^[bc]$"}', "b"),
        ('{job="j"} | __tenant_id__!="a"', "b"),
    ],
)
def test_a_log_query_selects_lines_by_their_tenant(ask, query, tenant):
    reply = ask("query_range", query=query)
    assert (sorted(reply.lines), reply.json.get("warnings")) == (LINES[tenant], None)
    assert {labels[ID] for labels, _ in reply.result("streams")} == {tenant}


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ('sum by (ID) (count_over_time({job="j"}[5m]))', {"a": "1", "b": "2"}),
        ('sum by (ID) (count_over_time({job="j"} | drop topic [5m]))', {"a": "1", "b": "2"}),
        ('sum by (ID) (count_over_time({job="j"} | logfmt | ID="b" [5m]))', {"b": "2"}),
        ('max by (ID) (bytes_over_time({ID!="a", job="j"}[5m]))', {"b": "3"}),
        ('sum(count_over_time({ID="b"}[5m]))', {"": "2"}),
        ('absent_over_time({ID="c"}[5m])', {"c": "1"}),
    ],
)
def test_a_metric_query_selects_and_groups_by_tenant(ask, query, expected):
    reply = ask("query", query=query.replace("ID", ID))
    assert "warnings" not in reply.json
    assert [(labels, value) for labels, (_, value) in reply.result("vector")] == [
        ({ID: tenant} if tenant else {}, value) for tenant, value in expected.items()
    ]


@pytest.mark.parametrize("stage", ["", "| drop topic"])
def test_the_default_topic_has_the_tenant_fake(ask, stage):
    headers = {"X-Scope-OrgID": "logs|fake"}
    query = f'sum by ({ID}) (count_over_time({{job="j"}} {stage} [5m]))'
    series = ask("query", headers=headers, query=query).result("vector")
    assert {labels[ID]: value for labels, (_, value) in series} == {"fake": "1", "logs": "2"}
    assert ask(f"label/{ID}/values", headers=headers).data == ["fake", "logs"]
    assert ask("query_range", headers=headers, query=f'{{{ID}="fake"}}').lines == ["f"]


def test_lists_and_volumes_know_the_tenants(ask):
    assert ask(f"label/{ID}/values").data == ["a", "b"]
    assert [labels["topic"] for labels in ask("series", match=f'{{{ID}="b"}}').data] == ["logs.b"]
    for route, kind in (("index/volume", "vector"), ("index/volume_range", "matrix")):
        series = ask(route, query='{job="j"}', targetLabels=ID).result(kind)
        assert [labels for labels, _ in series] == [{ID: "b"}, {ID: "a"}]


def test_only_a_query_of_several_tenants_that_names_the_label_has_it(ask):
    streams = ask("query_range", query='{job="j"}').result("streams")
    assert [ID in labels for labels, _ in streams] == [False, False]
    assert ask("query_range", headers={"X-Scope-OrgID": "a"}, query=f'{{{ID}="a"}}').lines == []


def test_now_is_one_time_for_all_lines_of_a_query(ask):
    before_ns = time.time_ns()
    [now] = set(
        ask("query_range", query='{job="j"} | line_format "{{now | unixEpochNanos}}"').lines
    )
    assert before_ns <= int(now) <= time.time_ns() + 10**6
    query = 'sum by (t) (count_over_time({job="j"} | label_format t="{{unixEpoch now}}" [5m]))'
    [(labels, (_, count))] = ask("query", query=query).result("vector")
    assert (int(labels["t"]) >= before_ns // 10**9, count) == (True, "3")
