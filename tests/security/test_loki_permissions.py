"""Loki's query routes need a login, and show only the topics that the caller may read."""

from base64 import b64encode
from functools import partial

import pytest

from tests.cluster.loki_queries import get, request
from tests.cluster.uploads import post
from tests.security.secured import secured_cluster

ALL = '{service_name=~".+"}'
DRILLDOWN_ROUTES = (
    "index/volume",
    "index/volume_range",
    "detected_labels",
    "detected_fields",
    "detected_field/detected_level/values",
    "detected_field/word/values",
    "patterns",
)


def bearer(token):
    return {"authorization": f"Bearer {token}"}


def basic(user, password):
    return {"authorization": "Basic " + b64encode(f"{user}:{password}".encode()).decode()}


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    with secured_cluster(tmp_path_factory.mktemp("loki")) as secured:
        for name in ("open", "secret"):
            secured.create_topic(f"logs.{name}")
            query = f"topic=logs.{name}&service={name}"
            assert post(secured.addresses[0], query, name, bearer(secured.admin_token))[0] == 200
        yield secured


@pytest.fixture(scope="module")
def token(secured):
    return secured.token("reader", ("READ", "topic:logs.open"))


@pytest.fixture
def ask(secured, token):
    return partial(get, secured.addresses[0], headers=bearer(token))


@pytest.mark.parametrize(
    "route",
    ["query_range", "label/topic/values", "status/buildinfo", "drilldown-limits", "format_query"],
)
def test_a_query_needs_a_login_that_browsers_do_not_remember(ask, route):
    for headers in ({}, bearer("wrong")):
        reply = ask(route, headers=headers, query=ALL)
        assert (reply.status, reply.headers["www-authenticate"]) == (401, "Bearer")


def test_readiness_needs_no_login(secured):
    assert request(secured.addresses[0], "GET", "/ready").status == 200


def test_basic_credentials_hold_a_password_or_a_token(secured, token, ask):
    secured.set_password("reader", "a long password")
    for login in (("reader", "a long password"), ("reader", token), ("token", token)):
        assert ask("query_range", headers=basic(*login), query=ALL).lines == ["open"]
    assert ask("labels", headers=basic("admin", token)).status == 401


def test_a_user_with_the_name_token_keeps_its_password(secured, token, ask):
    secured.set_password("token", "a long password")
    assert ask("query_range", headers=basic("token", "a long password"), query=ALL).lines == []
    assert ask("query_range", headers=basic("token", token), query=ALL).lines == ["open"]


def test_the_first_request_of_a_connection_keeps_its_long_url(ask):
    assert ask("query_range", query=f'{ALL} != "{"x" * 500}"').lines == ["open"]


def test_permissions_filter_lines_counts_and_lists(secured, ask):
    values = partial(ask, "label/service_name/values")
    assert values(headers=bearer(secured.admin_token)).data == ["open", "secret"]
    assert values().data == ["open"]
    assert ask("query_range", query='{topic=~".+"}').lines == ["open"]
    assert ask("label/topic/values").data == ["logs.open"]
    assert [series["topic"] for series in ask("series").data] == ["logs.open"]
    assert ask("index/stats", query=ALL).json["entries"] == 1
    [(_, [_, count])] = ask("query", query=f"sum(count_over_time({ALL}[1h]))").result("vector")
    assert count == "1"


def test_permissions_filter_the_volumes_labels_and_patterns_of_drilldown(secured, ask):
    for route in ("index/volume", "index/volume_range", "patterns"):
        assert "secret" in ask(route, headers=bearer(secured.admin_token), query=ALL).text
        assert "secret" not in ask(route, query=ALL).text
        assert "open" in ask(route, query=ALL).text
    assert {label["cardinality"] for label in ask("detected_labels").json["detectedLabels"]} == {1}


def replies_of_all_routes(ask, selector, headers):
    ask = partial(ask, headers=headers)
    for route in ("query_range", "labels", "label/topic/values", "index/stats", *DRILLDOWN_ROUTES):
        yield ask(route, query=selector)
    for route in ("query", "query_range"):
        yield ask(route, query=f"sum(rate({selector}[1h])) or vector(0)")
    yield ask("series", match=['{topic=~"logs.op.*"}', selector])


@pytest.mark.parametrize("name", ["secret", "missing"])
def test_naming_a_forbidden_topic_or_tenant_is_denied(token, ask, name):
    denial = f"User:reader does not have the permission READ on topic 'logs.{name}'\n"
    for selector, tenants in ((f'{{topic="logs.{name}"}}', ""), (ALL, name), (ALL, f"open|{name}")):
        headers = bearer(token) | ({"X-Scope-OrgID": tenants} if tenants else {})
        for reply in replies_of_all_routes(ask, selector, headers):
            assert (reply.status, reply.text) == (403, denial)


@pytest.mark.parametrize("selector", ['{topic="logs.open"}', '{topic=~"logs.sec.*"}'])
def test_narrow_patterns_and_readable_topics_give_no_warning(token, ask, selector):
    for reply in replies_of_all_routes(ask, selector, bearer(token)):
        assert "warnings" not in reply.json


def test_a_reader_of_all_logs_gets_no_warning(secured, ask):
    grafana = bearer(secured.token("grafana", ("READ", "topic:@logs")))
    for reply in replies_of_all_routes(ask, ALL, grafana):
        assert "warnings" not in reply.json


@pytest.mark.parametrize("selector", [ALL, '{topic=~".+"}', '{topic=~"logs.*"}'])
def test_a_query_over_all_logs_warns_of_hidden_topics_without_naming_them(token, ask, selector):
    for reply in replies_of_all_routes(ask, selector, bearer(token)):
        [warning] = reply.json["warnings"]
        assert warning.startswith("Some log topics are left out, because User:reader ")
        assert "secret" not in reply.text


def test_a_caller_without_a_readable_log_topic_gets_a_warning(secured, ask):
    writer = bearer(secured.token("writer", ("WRITE", "topic:logs.open")))
    for selector in (ALL, '{topic=~".+"}'):
        for reply in replies_of_all_routes(ask, selector, writer):
            [warning] = reply.json["warnings"]
            assert "no log topic that User:writer may read" in warning


@pytest.mark.parametrize(
    "page", [{"origin": "https://foreign.example"}, {"sec-fetch-site": "cross-site"}]
)
def test_a_foreign_page_cannot_use_a_login(token, ask, page):
    assert ask("labels", headers=bearer(token) | page).status == 403
