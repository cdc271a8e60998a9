"""The requests with which Grafana's Logs Drilldown finds services, labels, fields and patterns."""

import json
import time
from functools import partial

import pytest

from millstream.testing import Cluster
from tests.cluster.loki_queries import CATEGORIZED, get, request

T = int(time.time()) // 3600 * 3600 - 3600
NS = 10**9
USERS = ("ann", "bob", "eve", "kim", "lee")
PAID = [
    json.dumps({"level": "info", "msg": f'user "{user}" paid {n}', "took": {"ms": n}, "app": "web"})
    for n, user in enumerate(USERS * 2)
]
FAILED = '{"error":"card 4711 declined","level":"error","msg":"payment failed","ok":false}'
CACHED = [f'level=debug msg="cache filled" size={n}.5KiB took={n}ms share=0.{n}' for n in range(3)]
STREAMS = [
    ({"app": "shop", "pod": "a"}, [FAILED, *PAID[:6]]),
    ({"app": "shop", "pod": "b"}, PAID[6:]),
    ({"app": "cache"}, CACHED),
]
SHOP_BYTES = len(FAILED + "".join(PAID))
CACHE_BYTES = len("".join(CACHED))
ALL = "{service_name=~`.+`}"
SHOP = "{service_name=`shop`}"
BOTH_PARSERS = "| json | logfmt | drop __error__, __error_details__"


def push(address, labels, lines, headers=None, start=T):
    """Push one line for every ten seconds."""
    times = (str((start + 10 * n + 1) * NS) for n in range(len(lines)))
    values = [[at, line, {"trace": "t"}] for at, line in zip(times, lines, strict=True)]
    body = json.dumps({"streams": [{"stream": labels, "values": values}]})
    headers = {"content-type": "application/json", **(headers or {})}
    assert request(address, "POST", "/loki/api/v1/push", body, headers).status == 204


@pytest.fixture(scope="module")
def address():
    with Cluster() as cluster:
        for labels, lines in STREAMS:
            push(cluster.bootstrap_servers, labels, lines)
        yield cluster.bootstrap_servers


@pytest.fixture
def drilldown(address):
    start = time.strftime("%Y-%m-%dT%H:%M:%S.000Z", time.gmtime(T))
    return partial(get, address, headers=CATEGORIZED, start=start, end=(T + 120) * NS)


def volumes(reply):
    return [(labels, int(size)) for labels, (_, size) in reply.result("vector")]


def test_the_limits_enable_volumes_levels_and_patterns(drilldown):
    found = drilldown("drilldown-limits").json
    assert found["pattern_ingester_enabled"] is True
    assert found["limits"]["volume_enabled"] is found["limits"]["discover_log_levels"] is True
    assert found["limits"]["metric_aggregation_enabled"] is False
    limit = found["limits"]["max_entries_limit_per_query"]
    statuses = [drilldown("query_range", query=SHOP, limit=n).status for n in (limit, limit + 1)]
    assert statuses == [200, 400]


def test_the_first_page_lists_the_largest_services_first(drilldown):
    reply = drilldown("index/volume", query=ALL, limit=5000)
    assert reply.result("vector") == [
        ({"service_name": "shop"}, [T + 120, str(SHOP_BYTES)]),
        ({"service_name": "cache"}, [T + 120, str(CACHE_BYTES)]),
    ]


def test_a_volume_that_omits_series_has_a_warning(drilldown):
    for route, kind in (("index/volume", "vector"), ("index/volume_range", "matrix")):
        reply = drilldown(route, query=ALL, limit=1)
        assert [labels for labels, _ in reply.result(kind)] == [{"service_name": "shop"}]
        assert "1 of 2 series" in reply.json["warnings"][0]


@pytest.mark.parametrize(
    ("parameters", "expected"),
    [
        (
            {"query": '{app="shop", pod!="a"}'},
            [({"app": "shop", "pod": "b"}, len("".join(PAID[6:])))],
        ),
        (
            {"query": '{pod!="a", app=~".+"}', "targetLabels": "pod, trace"},
            [({"pod": "b"}, len("".join(PAID[6:])))],
        ),
        (
            {"query": ALL, "aggregateBy": "labels", "targetLabels": "pod,app"},
            [({"app": ""}, SHOP_BYTES + CACHE_BYTES), ({"pod": ""}, SHOP_BYTES)],
        ),
        (
            {"query": '{app="cache"}', "aggregateBy": "labels"},
            [
                ({name: ""}, CACHE_BYTES)
                for name in ("app", "detected_level", "service_name", "topic")
            ],
        ),
        ({"query": '{app="missing"}'}, []),
        ({"query": ALL, "targetLabels": "missing"}, []),
    ],
)
def test_both_volume_routes_aggregate_alike(drilldown, parameters, expected):
    assert volumes(drilldown("index/volume", **parameters)) == expected
    series = drilldown("index/volume_range", step="30s", **parameters).result("matrix")
    assert [(labels, sum(int(size) for _, size in values)) for labels, values in series] == expected


def test_a_volume_over_time_has_the_bytes_of_each_step(drilldown):
    reply = drilldown("index/volume_range", query='{app="cache"}', step=20)
    samples = [[T + 20, str(len(CACHED[0] + CACHED[1]))], [T + 40, str(len(CACHED[2]))]]
    assert reply.result("matrix") == [({"app": "cache"}, samples)]


@pytest.mark.parametrize("step", [7, 20, 3600])
@pytest.mark.parametrize(("start", "end", "count"), [(11, 21, 1), (2, 22, 2), (12, 21, 0)])
def test_a_volume_over_time_counts_only_from_start_to_end(drilldown, start, end, count, step):
    parameters = {"query": '{app="cache"}', "start": T + start, "end": T + end, "step": step}
    series = drilldown("index/volume_range", **parameters).result("matrix")
    assert sum(int(size) for _, values in series for _, size in values) == count * len(CACHED[0])


def test_detected_labels_have_their_number_of_values(drilldown):
    counts = {"app": 1, "pod": 2, "service_name": 1, "topic": 1}
    assert drilldown("detected_labels", query=SHOP).json == {
        "detectedLabels": [{"label": name, "cardinality": n} for name, n in counts.items()]
    }


def test_detected_fields_have_a_type_a_parser_and_a_path(drilldown):
    found = drilldown("detected_fields", query=ALL).json
    assert list(found) == ["fields", "limit"]
    assert {field.pop("label"): list(field.values()) for field in found["fields"]} == {
        "app_extracted": ["string", 1, ["json"], ["app"]],
        "detected_level": ["string", 3, None],
        "error": ["string", 1, ["json"], ["error"]],
        "level": ["string", 3, ["json", "logfmt"], ["level"]],
        "msg": ["string", 12, ["json", "logfmt"], ["msg"]],
        "ok": ["boolean", 1, ["json"], ["ok"]],
        "share": ["float", 3, ["logfmt"]],
        "size": ["bytes", 3, ["logfmt"]],
        "took": ["duration", 3, ["logfmt"]],
        "took_ms": ["int", 10, ["json"], ["took", "ms"]],
        "trace": ["string", 1, None],
    }


def test_the_breakdown_of_each_detected_field_has_its_detected_values(drilldown):
    for field in drilldown("detected_fields", query=f"{ALL} {BOTH_PARSERS}").json["fields"]:
        name = field["label"]
        parsers = "".join(f"| {parser} " for parser in field["parsers"] or ())
        if field["parsers"] == ["json"]:
            path = "".join(f"[{json.dumps(key)}]" for key in field["jsonPath"])
            parsers = f"| json {name}={json.dumps(path)}"
        lines = f'{ALL} {parsers} | drop __error__, __error_details__ | {name}!=""'
        query = f"sum by ({name}) (count_over_time({lines} [2m]))"
        series = drilldown("query_range", query=query, step="2m").result("matrix")
        values = drilldown(f"detected_field/{name}/values", query=ALL).json["values"]
        assert sorted(labels[name] for labels, _ in series) == values
        assert len(values) == field["cardinality"]


def test_fields_come_from_the_newest_lines_but_levels_from_all(drilldown):
    values = partial(drilldown, query=SHOP, line_limit=2)
    assert values("detected_field/took_ms/values").json == {"values": ["4", "5"], "limit": 1000}
    assert values("detected_field/error/values").json["values"] == []
    assert values("detected_field/detected_level/values").json["values"] == ["error", "info"]


@pytest.mark.parametrize("name", ["limit", "field_limit"])
def test_omitted_fields_and_values_give_a_warning(drilldown, name):
    for route, key in (("detected_fields", "fields"), ("detected_field/took_ms/values", "values")):
        found = drilldown(route, query=SHOP, **{name: 2}).json
        assert (len(found[key]), found["limit"], len(found["warnings"])) == (2, 2, 1)


def test_the_sample_for_fields_has_fewer_lines_if_they_are_large(address, drilldown):
    for part in range(4):
        lines = [f"n={part}{number:02} {'x' * 100_000}" for number in range(40)]
        push(address, {"app": "large"}, lines, start=T + 1000 + part * 400)
    reply = drilldown("detected_field/n/values", query='{app="large"}', end=T + 3000)
    values = reply.json["values"]
    assert values[-1] == "339"
    assert 80 <= len(values) < 160


def test_patterns_have_their_level_and_exact_counts(drilldown):
    assert drilldown("patterns", query=SHOP, step="60s").data == [
        {"pattern": "<_>user <_> paid <_>", "level": "info", "samples": [[T, 9], [T + 60, 1]]},
        {
            "pattern": "<_>card <_> declined<_>payment failed<_>",
            "level": "error",
            "samples": [[T, 1]],
        },
    ]


def test_each_pattern_selects_its_lines_and_extracts_their_values(drilldown):
    found = drilldown("patterns", query=ALL).data
    for each, lines in zip(found, (PAID, CACHED, [FAILED]), strict=True):
        pattern = each["pattern"]
        included = drilldown("query_range", query=f"{ALL} |> `{pattern}` {BOTH_PARSERS}")
        assert sorted(included.lines) == sorted(lines)
        excluded = drilldown("query_range", query=f"{ALL} !> {json.dumps(pattern)}")
        assert len(excluded.lines) == len(PAID + CACHED) + 1 - len(lines)
    pattern = found[0]["pattern"]
    named = pattern.replace("<_>", "<field_{}>").format(1, 2, 3)
    query = f'{SHOP} |> `{pattern}` | pattern `{named}` | keep field_2 | line_format ""'
    streams = drilldown("query_range", headers={}, query=query).result("streams")
    assert sorted(labels["field_2"] for labels, _ in streams) == [f'\\"{u}\\"' for u in USERS]


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        (f"sum by (detected_level) (count_over_time({SHOP} {BOTH_PARSERS} [2m]))", ["1", "10"]),
        ('sum(count_over_time({service_name=`shop` ,pod != ""}  [2m])) by (pod)', ["7", "4"]),
        (
            f'sum(count_over_time({ALL} | detected_level="error" or detected_level="debug" [2m]))',
            ["4"],
        ),
        (
            f'avg_over_time({ALL} | logfmt | took!="" | unwrap duration(took) | __error__="" [2m])'
            " by ()",
            ["0.001"],
        ),
        (f'avg_over_time({ALL} | logfmt | unwrap bytes(size) | __error__="" [2m]) by ()', ["1536"]),
        (f'sum(count_over_time({SHOP} |~ "(?i)USER" {BOTH_PARSERS} | took_ms>=8 [2m]))', ["2"]),
    ],
)
def test_the_charts_of_the_tabs_have_values(drilldown, query, expected):
    series = drilldown("query_range", query=query, step="120000ms").result("matrix")
    assert [value for _, [(_, value)] in series] == expected


def test_a_tenant_has_only_its_own_volumes_labels_fields_and_patterns(address, drilldown):
    tenant = {"X-Scope-OrgID": "team"}
    # The other tests cover all tenants, but not this time.
    push(address, {"job": "own"}, ["own=own"], tenant, start=T + 600)
    drilldown = partial(drilldown, end=T + 900)
    routes = "index/volume index/volume_range detected_fields detected_field/own/values patterns"
    for route in routes.split():
        text = drilldown(route, headers=tenant, query=ALL).text
        assert "own" in text
        assert not any(word in text for word in ("shop", "took", "paid"))
    labels = drilldown("detected_labels", headers=tenant).json["detectedLabels"]
    assert [label["label"] for label in labels] == ["job", "service_name", "topic"]


def test_a_query_is_formatted(drilldown):
    reply = drilldown("format_query", query="sum by(a)(rate( {foo=   `bar`}|json[60s]))")
    assert reply.data == 'sum(rate({foo="bar"} | json [1m])) by (a)'


@pytest.mark.parametrize(
    ("route", "parameters", "words"),
    [
        ("index/volume", {}, "query: "),
        ("index/volume", {"query": ALL, "aggregateBy": "pods"}, "series or labels"),
        ("index/volume_range", {"query": f"{ALL} | json"}, "only a stream selector"),
        ("index/volume_range", {"query": ALL, "step": "1ms"}, "step: "),
        ("detected_fields", {"query": ALL, "line_limit": 10**9}, "line_limit: "),
        ("detected_field/a/values", {"query": ALL, "limit": -1}, "limit: "),
        ("detected_labels", {"query": f"rate({ALL}[1m])"}, "expected a log query"),
        ("patterns", {"query": ALL, "step": "often"}, "step: "),
        ("format_query", {"query": "{a="}, "expected"),
    ],
)
def test_a_bad_parameter_is_named(drilldown, route, parameters, words):
    reply = drilldown(route, **parameters)
    assert (reply.status, words in reply.text) == (400, True), reply.text
