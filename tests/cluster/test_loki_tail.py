"""Loki's route tail on a real node, and the dashboard's panel of errors."""

import json
import os
import signal
import time
from contextlib import ExitStack
from urllib.parse import urlencode

import pytest
import yaml
from websockets.exceptions import ConnectionClosed, InvalidStatus
from websockets.sync.client import connect

from millstream import NewTopic
from millstream.v1.security_service_pb2 import RevokeTokenRequest
from tests.cluster.dashboards import all_panels, expressions
from tests.cluster.loki_pushes import as_json, push
from tests.cluster.loki_queries import get
from tests.cluster.prometheus import DEPLOY
from tests.cluster.syslog_node import syslog_node
from tests.cluster.uploads import post
from tests.security.secured import acl, secured_cluster
from tests.waiting import LIMIT_S

SEARCHES_MAX = 4


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    folder = tmp_path_factory.mktemp("tail")
    with syslog_node(folder, search_max_concurrent=SEARCHES_MAX) as (node, admin):
        admin.create_topics([NewTopic("logs", 1)])
        yield node


def tail(address, query, headers=None, **parameters):
    url = f"ws://{address}/loki/api/v1/tail?{urlencode({'query': query, **parameters})}"
    return connect(url, additional_headers=headers, proxy=None, open_timeout=LIMIT_S)


def receive(client, count):
    lines = []
    while len(lines) < count:
        for stream in json.loads(client.recv(LIMIT_S))["streams"]:
            assert list(stream) == ["stream", "values"]
            lines += [line for _, line in stream["values"]]
    return lines


def close_frame(client):
    with pytest.raises(ConnectionClosed) as closed:
        receive(client, 1)
    return closed.value.rcvd


def rejection(*arguments):
    with pytest.raises(InvalidStatus) as rejected:
        tail(*arguments)
    return rejected.value.response.status_code, rejected.value.response.body.decode()


def upload(address, service, lines, topic="logs", headers=None):
    assert post(address, f"service={service}&topic={topic}", "\n".join(lines), headers)[0] == 200


def store(address, labels, *values):
    assert push(address, as_json((labels, values)))[0] == 204


def test_stored_and_new_lines_are_formatted_and_then_filtered(node):
    stages = '| pattern "<verb> <code>" | line_format "{{.code}}/{{lower .verb}}" |= "0/get"'
    upload(node.address, "web", ["GET 200", "PUT 200"])
    with tail(node.address, f'{{service_name="web"}} {stages}') as client:
        upload(node.address, "web", ["GET 404", "GET 500"])
        assert receive(client, 2) == ["200/get", "500/get"]


def test_each_piece_of_a_long_line_is_formatted(node):
    store(node.address, {"app": "long"}, (time.time_ns(), "x" * 2_500_000))
    query = '{app="long"} | regexp "^(?P<all>.+)$" | line_format "{{len .all}}"'
    streams = get(node.address, "query_range", query=query + "| drop all").result("streams")
    sizes = [int(line) for _, values in streams for _, line in values]
    assert len(sizes) > 1
    assert sum(sizes) == 2_500_000


def test_the_longest_output_of_a_template_is_returned(node):
    store(node.address, {"app": "wide"}, (time.time_ns(), "\N{GRINNING FACE}"))
    query = '{app="wide"} | line_format "{{repeat 2097152 __line__}}"'
    [(_, [(_, line)])] = get(node.address, "query_range", query=query).result("streams")
    assert len(line) == 2097152


def test_the_newest_stored_lines_precede_new_lines_in_order_across_streams(node):
    upload(node.address, "shop", ["INFO paid 1", "INFO paid 2", "ERROR paid 3", "INFO paid 4"])
    with tail(node.address, '{service_name="shop"} |= "paid"', limit=3) as client:
        upload(node.address, "shop", ["INFO Paid 5", "INFO paid 6"])
        assert receive(client, 4) == ["INFO paid 2", "ERROR paid 3", "INFO paid 4", "INFO paid 6"]


@pytest.mark.full
def test_a_client_that_reads_late_gets_every_line_of_a_burst(node):
    lines = [f"{number} {'.' * 2000}" for number in range(5000)]
    with tail(node.address, '{service_name="burst"}') as client:
        upload(node.address, "burst", lines)
        assert receive(client, len(lines)) == lines


def test_start_is_exact_and_a_late_line_arrives(node):
    start_ns, labels = time.time_ns() - 600 * 10**9, {"app": "late"}
    store(node.address, labels, [str(start_ns - 1), "before"], [str(start_ns + 1), "stored"])
    with tail(node.address, '{app="late"}', start=start_ns) as client:
        store(node.address, labels, [str(start_ns), "late"])
        assert receive(client, 2) == ["stored", "late"]


def test_labels_are_categorized_on_request(node):
    now, flags = str(time.time_ns()), {"X-Loki-Response-Encoding-Flags": "categorize-labels"}
    store(node.address, {"app": "cart"}, [now, "item=tea", {"user": "kim"}])
    with tail(node.address, '{app="cart"} | logfmt', flags) as client:
        message = json.loads(client.recv(LIMIT_S))
    metadata = {"detected_level": "unknown", "user": "kim"}
    assert message["encodingFlags"] == ["categorize-labels"]
    assert message["streams"][0]["values"] == [
        [now, "item=tea", {"structuredMetadata": metadata, "parsed": {"item": "tea"}}]
    ]


@pytest.mark.parametrize(
    ("topic", "query", "headers"),
    [
        ("logs.a", '{service_name="new"}', {}),
        ("logs.b", '{topic="logs.b"}', {}),
        ("logs.c", '{service_name="new"}', {"X-Scope-OrgID": "c"}),
    ],
)
def test_a_topic_that_is_created_later_is_followed(node, topic, query, headers):
    with tail(node.address, f'{query} |= "{topic}"', headers) as client:
        upload(node.address, "new", [topic], topic)
        assert receive(client, 1) == [topic]


@pytest.mark.parametrize(
    ("query", "headers", "status", "text"),
    [
        ("", {}, 400, "missing"),
        ('rate({a="b"}[1m])', {}, 400, "log query"),
        ('{a="b"} | line_format "{{sha1sum .a}}"', {}, 400, "sha1sum"),
        ('{a="b"}', {"Origin": "https://foreign.example"}, 403, "cors.allowed.origins"),
    ],
)
def test_a_rejected_handshake_has_a_status_and_a_reason(node, query, headers, status, text):
    found, body = rejection(node.address, query, headers)
    assert found == status
    assert text in body


def test_the_brokers_own_origin_is_accepted_unless_dns_rebinding_could_forge_it(node):
    host, port = node.address.split(":")
    with tail(node.address, '{a="b"}', {"Origin": f"http://{node.address}"}) as client:
        assert client.ping().wait(LIMIT_S)
    assert rejection(node.address, '{a="b"}', {"Origin": f"http://{host}:1"})[0] == 403
    rebound = {"Host": f"foreign.example:{port}", "Origin": f"http://foreign.example:{port}"}
    reply = get(node.address, "tail", rebound, query='{a="b"}')
    assert (reply.status, "cors.allowed.origins" in reply.text) == (403, True)


def test_closing_the_websocket_frees_the_search(node):
    for _ in range(2 * SEARCHES_MAX):
        with tail(node.address, '{a="b"}') as client:
            assert client.ping().wait(LIMIT_S)


@pytest.mark.full
def test_tails_leave_a_search_slot_for_queries(node):
    with ExitStack() as tails:
        for _ in range(SEARCHES_MAX - 1):
            tails.enter_context(tail(node.address, '{a="b"}'))
        assert rejection(node.address, '{a="b"}')[0] == 429
        assert get(node.address, "labels").status == 200


def test_the_dashboard_shows_the_warnings_that_compose_ships(node):
    node.send("tcp", [b"." * 200_000])
    node.wait_for_log("a message exceeds")
    output = node.log_path.read_text().splitlines()
    tag = yaml.safe_load((DEPLOY / "compose.yaml").read_text())["x-node"]["logging"]["options"][
        "tag"
    ]
    # Docker gives every line of stderr the priority of an error.
    head = f"<27>1 2026-01-02T03:04:05.678901Z vm {tag} 81 {tag} - "
    warnings = [head + line for line in output if json.loads(line)["level"] != "info"]
    assert 0 < len(warnings) < len(output)
    [(_, panel)] = all_panels("loki")
    with tail(node.address, *expressions(panel)) as client:
        node.send("tcp", [(head + line).encode() for line in output])
        assert receive(client, len(warnings)) == warnings


def test_a_stopping_node_closes_the_websocket_in_an_orderly_way(tmp_path):
    with syslog_node(tmp_path) as (node, _), tail(node.address, '{a="b"}') as client:
        os.kill(node.pid, signal.SIGTERM)
        assert close_frame(client).code == 1001


def test_a_tail_has_only_readable_lines_and_stops_when_access_is_withdrawn(tmp_path):
    with secured_cluster(tmp_path) as secured:
        [address], query = secured.addresses, '{service_name="shop"}'
        token = secured.token("grafana", ("READ", "topic:logs.*"))
        login, admin = ({"Authorization": f"Bearer {one}"} for one in (token, secured.admin_token))
        for topic in ("logs", "logs.a"):
            upload(address, "shop", [topic], topic, admin)
        assert rejection(address, query)[0] == 401
        assert rejection(address, '{topic="logs"}', login)[0] == 403
        with tail(address, query, login) as client:
            assert receive(client, 1) == ["logs.a"]
            secured.add_acls(acl("grafana", "READ", "topic:logs.a", deny=True))
            frame = close_frame(client)
            assert frame.code == 1008
            assert "READ on topic 'logs.a'" in frame.reason
        assert rejection(address, query, login | {"X-Scope-OrgID": "a"})[0] == 403
        with tail(address, query, login) as client:
            assert "no log topic" in json.loads(client.recv(LIMIT_S))["warnings"][0]
            secured.admin.security.RevokeToken(RevokeTokenRequest(token_id=token))
            assert close_frame(client).code == 1008
