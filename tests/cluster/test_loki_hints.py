"""A query is warned if its result differs from Loki's because of how Millstream stores lines."""

import json
import time

import pytest

from millstream import Admin, Parser, Producer, search
from millstream.testing import Cluster
from tests.cluster.loki_pushes import as_json, as_otlp, push
from tests.cluster.loki_queries import get

NOW = time.time_ns()
SHOP = '{service_name="shop"}'
OWN = {"host": "site", "service_name": "a", "detected_level": "b", "service": "c", "level": "error"}


@pytest.fixture(scope="module")
def address():
    with Cluster() as cluster:
        address = cluster.bootstrap_servers
        record = {
            "timeUnixNano": str(NOW),
            "severityText": "ERROR",
            "traceId": "ab" * 16,
            "body": '{"state":"failed"}',
            "attributes": {"tool.name": "Read", "took": 15},
        }
        export = as_otlp({"service.name": "shop", "k8s.namespace.name": "prod"}, record)
        assert push(address, export, path="/v1/logs")[0] == 200
        own = json.dumps(OWN)
        streams = as_json(
            ({"job": "fields", "hostname": "vm1", "detected_level": "info"}, [(NOW, own)]),
            ({"job": "metadata", "hostname": "vm1"}, [(NOW, "text", OWN | {"topic": "sales"})]),
            ({"job": "labels", "topic": "orders"}, [(NOW, "text")]),
            ({"job": "equal", "hostname": "site"}, [(NOW, own)]),
            ({"job": "own", "host": "vm1"}, [(NOW, own)]),
        )
        assert push(address, streams)[0] == 204
        newer = [(NOW + 1 + number, "{}") for number in range(60)]
        buried = as_json(
            ({"job": "buried", "hostname": "vm1"}, [(NOW, own), *newer]),
            ({"job": "buried", "topic": "orders"}, [(NOW, "text")]),
            ({"job": "plain", "hostname": "vm1"}, newer),
            ({"job": "payload"}, [(NOW, '{"topic":"pay"}')]),
        )
        assert push(address, buried)[0] == 204
        records = [record | {"timeUnixNano": str(time_ns)} for time_ns, _ in newer]
        for namespace in ("prod", "moved"):
            moved = as_otlp({"service.name": "shop2", "k8s.namespace.name": namespace}, *records)
            assert push(address, moved, path="/otlp/v1/logs")[0] == 200
        visit = as_json(({"hostname": "vm1"}, [(NOW, "visit site sales")]))
        assert push(address, visit, {"X-Scope-OrgID": "parsed"})[0] == 204
        with Admin(bootstrap_servers=address) as admin:
            admin.apply_parsers(
                [Parser("visits", topics=["logs.parsed"], pattern="visit <host> <topic>")]
            )
        with Producer(bootstrap_servers=address) as producer:
            headers = [("service", b"shipped"), ("host", b"vm1")]
            line = b'{"service_name": "a", "host": "site"}'
            producer.send("logs", line, headers=headers, timestamp_ms=NOW // 10**6)
        yield address


def warnings_of(address, query, headers=None):
    if query.startswith("{"):
        reply = get(address, "query_range", headers, query=query, start=NOW - 10**9, limit=1000)
    else:
        reply = get(address, "query", headers, query=query, time=NOW + 10**9)
    return reply.json.get("warnings", [])


@pytest.mark.parametrize(
    "query",
    [
        '{k8s_namespace_name="prod"}',
        f'{SHOP} | tool_name="Write"',
        f'{SHOP} | trace_id="{"cd" * 16}"',
        f'{SHOP} | severity_text="ERROR"',
        f'{SHOP} | json | state="failed"',
        f'{SHOP} |= `"state":"failed"`',
        f"sum(sum_over_time({SHOP} | unwrap took [5m]))",
        f'sum(count_over_time({SHOP} | severity_text="ERROR" [5m])) or vector(0)',
        f"sum by (severity_text) (count_over_time({SHOP} [5m]))",
        f"sum by (tool_name) (count_over_time({SHOP} [5m]))",
        f'{SHOP} | line_format "{{{{.severity_text}}}}"',
        f'{SHOP} | tool_name!="Read"',
        'sum(count_over_time({k8s_namespace_name="prod"}[5m]))',
        '{service_name=~"shop.*"} | severity_text="ERROR"',
    ],
)
def test_a_query_for_lokis_form_of_otlp_logs_names_lokis_path(address, query):
    [warning] = warnings_of(address, query)
    assert "/otlp/v1/logs" in warning


def test_a_tenant_whose_otlp_logs_are_in_another_topic_is_warned(address):
    [warning] = warnings_of(address, SHOP, {"X-Scope-OrgID": "team"})
    assert "ignore X-Scope-OrgID" in warning


@pytest.mark.parametrize("query", [SHOP, '{k8s_namespace_name="prod"}'])
def test_no_warning_reveals_the_lines_of_another_tenant(address, query):
    assert not warnings_of(address, query, {"X-Scope-OrgID": "parsed"})


@pytest.mark.parametrize(
    ("query", "name"),
    [
        ('{job="fields"} | json | host="site"', "host_extracted"),
        ('sum by (host) (rate({job="fields"} | json | keep host [5m]))', "host_extracted"),
        ('{job="fields"} | json | label_format site=host', "host_extracted"),
        ('{job="fields"} | json | service_name="a"', "service_name_extracted"),
        ('{job="fields"} | json | detected_level="b"', "detected_level_extracted"),
        ('{job="metadata"} | host="site"', "host_extracted"),
        ('{job="metadata"} | service_name="a"', "service_name_extracted"),
        ('{job="metadata"} | topic="sales"', "topic_extracted"),
        ('{topic="orders"}', "exported_topic"),
        ('{job="labels", topic!="orders"}', "exported_topic"),
        ('{job="buried", topic!~"ord.*"}', "exported_topic"),
        ('sum(rate({job="labels", topic="orders"}[5m])) or vector(0)', "exported_topic"),
        ('absent_over_time({job="labels", topic="orders"}[5m])', "exported_topic"),
        ('sum by (topic) (rate({job="buried"}[5m]))', "exported_topic"),
        ('{job="labels"} | line_format "{{.topic}}"', "exported_topic"),
        ('{job="payload"} | json | label_format t=topic', "topic_extracted"),
        ('{job="buried"} | json host="service" | host="c"', "host_extracted"),
        ('{job="buried"} | json | host="site"', "host_extracted"),
        ('sum by (host) (rate({job="buried"} | json | __error__="" [5m]))', "host_extracted"),
        ('sum by (topic) (rate({job="labels"}[5m]))', "exported_topic"),
        ('{service_name="shipped"} | json | service_name="a"', "service_name_extracted"),
    ],
)
def test_a_query_by_an_added_label_names_the_lines_own_label(address, query, name):
    [warning] = warnings_of(address, query)
    assert warning.endswith(f"use {name}.")


@pytest.mark.parametrize(
    "query",
    [
        '{k8s_namespace_name="test"}',
        '{app="none"} | tool_name="Read"',
        '{topic="none"}',
        '{job="labels", topic="logs"}',
        '{job="labels", topic!="none"}',
        '{job="plain"} | json | host="site"',
        '{k8s_namespace_name="moved"} | tool_name="Read"',
        '{service_name=~"shop2"} | tool_name="Read"',
        f"sum by (k8s_namespace_name, unknown) (rate({SHOP} [5m]))",
        f"sum by (level, detected_level) (rate({SHOP} [5m]))",
        f'{SHOP} |= "absent"',
        f'{SHOP} | unknown="x"',
        f'{SHOP} | k8s_namespace_name="test"',
        f'{SHOP} | json | attributes_tool_name="Write"',
        f'{SHOP} | json | trace_id="{"cd" * 16}"',
        '{job="fields"} | json',
        '{job="fields"} | host="vm1" | json',
        '{job="fields"} | json | host="vm1" | host_extracted="site"',
        '{job="fields"} | drop host | json | host="site"',
        '{job="equal"} | json | host="site"',
        '{job="own"} | json | host="vm1"',
        '{service_name="shipped"} | json | host="site"',
        'sum by (level, detected_level) (rate({job="fields"} | json [5m]))',
    ],
)
def test_other_queries_get_no_warning(address, query):
    assert warnings_of(address, query) == []


@pytest.mark.parametrize("name", ["host", "topic"])
@pytest.mark.parametrize(
    "stage", ['pattern `{"host": "<NAME>"`', 'regexp `"host": "(?P<NAME>[a-z]+)`']
)
def test_a_capture_replaces_a_label_that_loki_would_not_have(address, stage, name):
    lines = f'{{job="fields", {name}=~".+"}} | {stage.replace("NAME", name)}'
    assert len(get(address, "query_range", query=f'{lines} | {name}="site"', start=NOW).lines) == 1
    query = f"sum by ({name}) (count_over_time({lines} [5m]))"
    [(labels, _)] = get(address, "query", query=query, time=NOW + 10**9).result("vector")
    assert (labels, warnings_of(address, query)) == ({name: "site"}, [])


def test_a_capture_does_not_replace_a_pushed_host(address):
    query = '{job="own"} | pattern `{"host": "<host>"` | host="vm1" | host_extracted="site"'
    assert len(get(address, "query_range", query=query, start=NOW).lines) == 1


@pytest.mark.parametrize(("name", "value"), [("host", "site"), ("topic", "sales")])
def test_the_hidden_field_of_a_users_parser_is_named_and_found(address, name, value):
    [warning] = warnings_of(address, f'{{topic="logs.parsed"}} | {name}="{value}"')
    assert warning.endswith(f"use {name}_extracted.")
    lines = f'{{topic="logs.parsed", host="vm1"}} | {name}_extracted="{value}"'
    assert get(address, "query_range", query=lines, start=NOW).lines == ["visit site sales"]
    query = f"sum by ({name}_extracted) (count_over_time({lines} [5m]))"
    [(labels, _)] = get(address, "query", query=query, time=NOW + 10**9).result("vector")
    assert labels == {f"{name}_extracted": value}


@pytest.mark.parametrize("job", ["fields", "metadata"])
@pytest.mark.parametrize("name", OWN)
def test_the_native_search_finds_a_lines_own_value(address, job, name):
    hits = search("logs", f"job={job} {name}={OWN[name]}", bootstrap_servers=address)
    assert len(list(hits)) == 1


@pytest.mark.parametrize("job", ["fields", "metadata"])
@pytest.mark.parametrize("name", ["service", "level"])
def test_logql_finds_a_lines_own_value_beside_an_added_header(address, job, name):
    query = f'{{job="{job}"}} | json | {name}="{OWN[name]}"'
    assert len(get(address, "query_range", query=query, start=NOW).lines) == 1


@pytest.mark.parametrize(
    "route", ["series", "labels", "index/stats", "index/volume", "index/volume_range"]
)
def test_a_list_whose_selector_means_a_pushed_topic_is_warned(address, route):
    selector = '{job="labels", topic="orders"}'
    [warning] = get(address, route, query=selector, match=selector, start=NOW).json["warnings"]
    assert warning.endswith("use exported_topic.")


@pytest.mark.parametrize(
    ("stages", "line"),
    [
        ('| json | line_format "{{.topic}}"', "pay"),
        ('| json | topic="pay" | label_format t="{{.topic}}" | line_format "{{.t}}"', "pay"),
        ('| json topic="topic" | topic="pay"', '{"topic":"pay"}'),
        ('| json topic | topic_extracted="pay"', '{"topic":"pay"}'),
        ('| json | line_format "{{.topic}} {{.topic_extracted}}"', "logs pay"),
        ('| line_format "{{.topic}}"', "logs"),
    ],
)
def test_a_template_or_a_named_extraction_gets_the_lines_own_topic(address, stages, line):
    reply = get(address, "query_range", query=f'{{job="payload"}} {stages}', start=NOW)
    assert (reply.lines, reply.json.get("warnings")) == ([line], None)


def test_a_sum_by_an_extracted_topic_uses_the_lines_own(address):
    query = 'sum by (topic) (count_over_time({job="payload"} | json topic [5m]))'
    [(labels, _)] = get(address, "query", query=query, time=NOW + 10**9).result("vector")
    assert (labels, warnings_of(address, query)) == ({"topic": "pay"}, [])
