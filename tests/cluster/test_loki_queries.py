"""The requests that Grafana's Loki data source sends, and the responses that it expects."""

import json
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from urllib.parse import urlencode

import pytest

from millstream import Admin, NewTopic, Producer
from millstream.testing import Cluster
from tests.cluster.loki_queries import CATEGORIZED, get, request
from tests.cluster.uploads import post
from tests.programs import installed

T = int(time.time()) // 60 * 60 - 600
NS = 10**9
RANGE = {"start": T * NS, "end": (T + 100) * NS}
SHOP = {"app": "shop", "service_name": "shop", "topic": "logs"}
PAID, FAILED = '{"level":"info","took":{"ms":5}}', '{"level":"error","took":{"ms":20}}'
SLOW = 'level=warning msg="slow café"'
LONG = [f"{number} {'é' * 500}" for number in range(400)]
FORM = {"content-type": "application/x-www-form-urlencoded"}
BROWSER = {"accept-language": "en"}


def push(address, app, values, headers=None):
    body = json.dumps({"streams": [{"stream": {"app": app}, "values": values}]})
    headers = {"content-type": "application/json", **(headers or {})}
    assert request(address, "POST", "/loki/api/v1/push", body, headers).status == 204


def at(seconds, nanos=0):
    return str((T + seconds) * NS + nanos)


@pytest.fixture(scope="module")
def address():
    with Cluster(
        config={"console.origins": "http://logs.example", "search.max.concurrent": 2}
    ) as cluster:
        address = cluster.bootstrap_servers
        push(address, "shop", [[at(1, 7), PAID, {"trace": "a"}], [at(60), FAILED], [at(61), SLOW]])
        # These lines must be in the last hour, and T may be as old as a whole run of the suite.
        recent_ns = time.time_ns() - 60 * NS
        long_lines = [[str(recent_ns + number), line] for number, line in enumerate(LONG)]
        push(address, "long", long_lines, {"X-Scope-OrgID": "team"})
        line = json.dumps({"time": (T + 2) * 1000, "level": "info", "message": "started"})
        assert post(address, "service=cron&host=web-1", line)[0] == 200
        yield address


@pytest.fixture
def grafana(address):
    return partial(get, address, headers=CATEGORIZED, **RANGE)


def test_the_health_check_returns_one_sample_of_two(grafana):
    reply = grafana("query", query="vector(1)+vector(1)", time=4000000000, direction="backward")
    assert reply.result("vector") == [({}, [4000000000, "2"])]


def test_a_broker_reports_readiness_and_its_version(address):
    assert request(address, "GET", "/ready")[::2] == (200, "ready\n")
    assert get(address, "status/buildinfo").json["version"].startswith("millstream-")


def test_labels_are_categorized_only_on_request(grafana):
    query = '{app="shop"} |= "info" | json'
    metadata, parsed = {"detected_level": "info", "trace": "a"}, {"level": "info", "took_ms": "5"}
    assert grafana("query_range", query=query, step="60000ms", limit=1000).result("streams") == [
        (SHOP, [[at(1, 7), PAID, {"structuredMetadata": metadata, "parsed": parsed}]])
    ]
    assert grafana("query_range", headers={}, query=query).result("streams") == [
        (SHOP | metadata | parsed, [[at(1, 7), PAID]])
    ]


def test_the_context_of_a_line_has_its_neighbours_of_all_levels(grafana):
    found = grafana("query_range", query='{app="shop", detected_level="error"}')
    [(labels, [[time_ns, *_]])] = found.result("streams")
    matchers = ",".join(f'{name}="{value}"' for name, value in labels.items())
    context = partial(grafana, "query_range", query=f"{{{matchers}}}")
    assert context(start=at(-7140), end=time_ns, direction="backward").lines == [PAID]
    assert context(start=time_ns, end=at(7260), direction="FORWARD").lines == [FAILED, SLOW]


@pytest.mark.parametrize(
    ("stages", "lines"),
    [
        ('| trace="a"', [PAID]),
        ("| trace!=`a`", [SLOW, FAILED]),
        ('| json | __error__=""', [FAILED, PAID]),
        ('| logfmt | msg="slow café"', [SLOW]),
        ("| unpack", [SLOW, FAILED, PAID]),
        ('| label_format level=trace | level="a"', [PAID]),
        ("|= ``", [SLOW, FAILED, PAID]),
        ('|= "SLOW"', []),
    ],
)
def test_the_stages_of_clicks_and_hints_select_lines(grafana, stages, lines):
    assert grafana("query_range", query='{app="shop"} ' + stages).lines == lines


def test_the_histogram_has_aligned_steps_and_counts_every_line(grafana):
    query = 'sum by (level, detected_level) (count_over_time({topic="logs"} | drop __error__[1m]))'
    reply = grafana("query_range", query=query, start=at(0, 5), step="60000ms")
    assert reply.result("matrix") == [
        ({"detected_level": "error"}, [[T + 60, "1"]]),
        ({"detected_level": "info"}, [[T + 60, "2"]]),
        ({"detected_level": "warn"}, [[T + 120, "1"]]),
    ]


def test_an_alert_rule_gets_a_vector(grafana):
    query = 'sum(rate({topic="logs"} |= "error" [2m])) / sum(rate({topic="logs"}[2m])) > 0.1'
    reply = grafana("query", query=query, time=at(90, NS // 2))
    assert reply.result("vector") == [({}, [T + 90.5, "0.25"])]


def test_a_scalar_is_a_series_only_in_a_range_query(grafana):
    scalar = grafana("query", query="1+1", time=T).data
    assert scalar == {"resultType": "scalar", "result": [T, "2"]}
    series = grafana("query_range", query="1+1", step=60, end=T + 60).result("matrix")
    assert series == [({}, [[T, "2"], [T + 60, "2"]])]


def test_labels_values_and_series_are_listed(grafana):
    assert grafana("labels").data == ["app", "detected_level", "host", "service_name", "topic"]
    assert "app" not in grafana("labels", query='{host="web-1"}').data
    assert grafana("label/service_name/values").data == ["cron", "shop"]
    assert grafana("label/service_name/values", query='{app="shop"}').data == ["shop"]
    assert grafana("label/missing/values").data == []
    selectors = ['{detected_level="warn"}', '{detected_level="error"}']
    series = grafana("series", **{"match[]": selectors}).data
    assert series == [SHOP | {"detected_level": level} for level in ("error", "warn")]


def test_the_size_estimate_is_not_wrapped(grafana):
    stats = grafana("index/stats", query='{app="shop"}').json
    assert list(stats) == ["streams", "chunks", "bytes", "entries"]
    assert all(type(number) is int and number > 0 for number in stats.values())
    assert stats["entries"] == 3


def test_the_default_is_the_newest_hundred_lines_of_the_last_hour(address):
    assert get(address, "query_range", query='{app="long"}').lines == LONG[:-101:-1]


def test_the_queries_of_a_dashboard_wait_for_free_search_slots(grafana):
    with ThreadPoolExecutor(40) as pool:
        panels = [pool.submit(grafana, "query_range", query='{app="shop"}') for _ in range(40)]
    assert [panel.result().lines for panel in panels] == [[SLOW, FAILED, PAID]] * 40


def test_a_form_can_hold_the_parameters(address):
    form = urlencode({"query": '{app="long"}', "direction": "forward"})
    send = partial(request, address, "POST", "/loki/api/v1/query_range?limit=1000", form)
    assert send(FORM).lines == LONG
    assert send({"content-type": "application/json"}).status == 400


def test_a_query_works_over_http2(address):
    url = f"http://{address}/loki/api/v1/label/app/values"
    command = [installed("curl", "curl"), "-sS", "--noproxy", "*", "--http2-prior-knowledge", url]
    assert json.loads(subprocess.check_output(command))["data"] == ["long", "shop"]


@pytest.mark.parametrize(
    ("tenants", "apps"),
    [
        ("team", ["long"]),
        ("other", []),
        ("*", []),
        ("[t", []),
        ("other|team", ["long"]),
        ("fake", ["shop"]),
        ("", ["shop"]),
        ("fake|team", ["long", "shop"]),
    ],
)
def test_tenants_select_topics(address, tenants, apps):
    assert get(address, "label/app/values", {"X-Scope-OrgID": tenants}).data == apps


def test_the_tenant_fake_pushes_to_the_default_topic_and_reads_only_that(address):
    fake, past = {"X-Scope-OrgID": "fake"}, at(-8 * 3600)
    for headers in (fake, {"X-Scope-OrgID": "team"}):
        push(address, "old", [[past, "line"]], headers)
    reply = get(address, "label/topic/values", fake, query='{app="old"}', start=0)
    assert reply.data == ["logs"]
    assert get(address, "query_range", fake, query='{topic="logs.team"}', start=0).lines == []


def test_a_client_cannot_add_a_tenant_header_to_that_of_its_proxy(address):
    url = f"http://{address}/loki/api/v1/label/app/values"
    headers = ["-H", "X-Scope-OrgID: other", "-H", "X-Scope-OrgID: team"]
    command = [installed("curl", "curl"), "-sS", "--noproxy", "*", *headers, url]
    assert b"send this header only once" in subprocess.check_output(command)


@pytest.mark.parametrize(
    ("route", "query", "warns"),
    [
        ("query_range", '{a="b"} | json | topic="orders"', True),
        ("query_range", '{a="b"} | logfmt | c="d" or topic > 1', True),
        ("query_range", 'sum by (topic) (rate({a="b"} | json [1m])) > 1', True),
        ("query", 'max_over_time({a="b"} | json | unwrap c [1m]) by (topic)', True),
        ("query", 'max_over_time({a="b"} | json | unwrap c | topic="d" [1m])', True),
        ("query", 'sum by (topic) (rate({a="b"}[1m]))', False),
        ("query_range", '{topic="a"} | topic="a" | json | topic_extracted="b"', False),
        ("query_range", '{a="b"} | json c="d" | topic="logs"', False),
        ("query_range", '{a="b"} | json | label_format topic=topic_extracted | topic="c"', False),
    ],
)
def test_using_topic_after_a_parser_gives_a_warning(grafana, route, query, warns):
    warnings = grafana(route, query=query).json.get("warnings", [])
    assert ["topic_extracted" in warning for warning in warnings] == [True] * warns


@pytest.mark.parametrize(
    ("route", "parameters", "status", "words"),
    [
        ("query", {"query": '{a="b"}'}, 400, "range query"),
        ("query_range", {}, 400, "query: "),
        ("query_range", {"query": '{app=~".*"}'}, 400, "matcher"),
        ("query_range", {"query": '{a="b"} | line_format "{{sha1sum .a}}"'}, 400, "sha1sum"),
        ("query_range", {"query": '{a="b"}', "interval": "1s"}, 400, "interval"),
        ("query_range", {"query": '{a="b"}', "limit": 10**15}, 400, "limit"),
        ("query_range", {"query": 'rate({app="shop"} | json [5m])'}, 400, "__error__"),
        ("index/shards", {}, 404, "'index/shards'"),
        ("push/loki/api/v1/push", {}, 404, "only the broker's address"),
        ("labels", {"headers": {"X-Scope-OrgID": "|team"}}, 400, "X-Scope-OrgID"),
        ("labels", {"headers": {"X-Scope-OrgID": "team.failed"}}, 400, "dead letters"),
        ("labels", {"headers": {"X-Scope-OrgID": "failed"}}, 400, "dead letters"),
        ("labels", {"headers": {"X-Scope-OrgID": "a|" * 1000 + "a"}}, 400, "1000 tenants"),
        ("rules", {}, 404, "Grafana-managed"),
    ],
)
def test_an_error_is_plain_text_that_names_its_cause(grafana, route, parameters, status, words):
    reply = grafana(route, **parameters)
    assert (reply.status, reply.headers["content-type"]) == (status, "text/plain; charset=utf-8")
    assert words in reply.text


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({"origin": "http://foreign.example"}, 403),
        ({"sec-fetch-site": "cross-site"}, 403),
        ({"host": "foreign.example", **BROWSER}, 403),
        ({"host": "foreign.example", "authorization": "Bearer any", "accept-language": ""}, 403),
        ({"host": "load-balancer.example", "user-agent": "Grafana/12.0.0"}, 200),
        ({"host": "logs.example", **BROWSER}, 200),
        ({"host": "broker-1:9092", **BROWSER}, 200),
        ({"host": "millstream.logging.svc:9092", **BROWSER}, 200),
        ({"sec-fetch-site": "none", **BROWSER}, 200),
    ],
)
def test_only_foreign_web_pages_are_rejected(address, headers, status):
    reply = get(address, "labels", headers)
    assert reply.status == status
    assert "access-control-allow-origin" not in reply.headers


def test_a_lost_partition_fails_every_kind_of_query():
    with Cluster(2) as cluster:
        servers = cluster.bootstrap_servers
        with Admin(bootstrap_servers=servers) as admin:
            admin.create_topics([NewTopic("logs", 2, replication_factor=1)])
        with Producer(bootstrap_servers=servers) as producer:
            for partition in (0, 1):
                producer.produce(
                    "logs", f"on {cluster.leader('logs', partition)}", partition=partition
                )
        cluster.kill(3)
        ask = partial(get, servers.split(",")[0])
        # Each query waits for a new leader.
        with ThreadPoolExecutor(8) as pool:
            routes = "index/volume", "detected_labels", "detected_fields", "patterns"
            drilldown = [pool.submit(ask, route, query='{topic="logs"}') for route in routes]
            volumes = pool.submit(ask, "index/volume_range", query='{topic="logs"}')
            lines = pool.submit(ask, "query_range", query='{topic="logs"}')
            labels = pool.submit(ask, "labels")
            count = pool.submit(ask, "query", query='sum(count_over_time({topic="logs"}[1h]))')
    for reply in (lines, labels, count, volumes, *drilldown):
        assert reply.result().status == 503
        assert "Partition logs:" in reply.result().text
        assert ". If the query does not need these topics, add a matcher" in reply.result().text
