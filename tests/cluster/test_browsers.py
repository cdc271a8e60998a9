"""A real node serves gRPC-Web and Connect, as checked with ``buf curl`` and pages in Chromium."""

import json
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from http.client import HTTPConnection
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest

from millstream.v1 import broker_service_pb2 as pb
from millstream.v1 import group_coordinator_service_pb2, metadata_service_pb2
from tests.cluster.chromium import Chromium
from tests.cluster.embedded_node import EmbeddedNode
from tests.cluster.manual import ROOT

BUF = str(Path(sys.executable).with_name("buf"))
FAILURE = "document.querySelector('.failed')?.textContent"


@pytest.fixture(scope="module")
def origin() -> Iterator[str]:
    """Where the example page is served."""
    handler = partial(SimpleHTTPRequestHandler, directory=ROOT / "client_sdk/browser")
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


@pytest.fixture(scope="module")
def node(origin: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[EmbeddedNode]:
    made = EmbeddedNode(tmp_path_factory.mktemp("node"), cors_allowed_origins=origin)
    made.start()
    yield made
    made.stop()


@pytest.fixture(scope="module")
def chromium(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Chromium]:
    with closing(Chromium(tmp_path_factory.mktemp("chromium"))) as made:
        yield made


def call(node: EmbeddedNode, method: str, request: Any) -> Any:
    with closing(HTTPConnection(node.address)) as connection:
        headers = {"content-type": "application/json"}
        connection.request("POST", f"/millstream.v1.{method}", json.dumps(request), headers)
        return json.load(connection.getresponse())


def open_subscriptions(node: EmbeddedNode) -> float:
    with closing(HTTPConnection("127.0.0.1", node.admin_port)) as connection:
        connection.request("GET", "/metrics")
        lines = connection.getresponse().read().decode().splitlines()
    started, handled = (
        sum(float(line.split()[-1]) for line in lines if name in line and '"Subscribe"' in line)
        for name in ("grpc_server_started_total", "grpc_server_handled_total")
    )
    return started - handled


@pytest.mark.full
@pytest.mark.parametrize("version", [(), ("--http2-prior-knowledge",)], ids=["HTTP/1.1", "HTTP/2"])
@pytest.mark.parametrize("protocol", ["connect", "grpcweb"])
def test_buf_publishes_streams_and_reads_errors(
    node: EmbeddedNode, protocol: str, version: tuple[str, ...]
) -> None:
    def curl(method: str, **request: Any) -> Any:
        url = f"http://{node.address}/millstream.v1.BrokerService/{method}"
        command = [BUF, "curl", "--schema", ROOT, "--protocol", protocol, *version, "-d@-", url]
        done = subprocess.run(command, input=json.dumps(request), capture_output=True, text=True)
        return json.loads(done.stdout or done.stderr)

    topic, value = f"{protocol}-{len(version)}", "é" * 300_000
    assert curl("Publish", topic=topic, records=[{"valueText": value}])["records"]
    read = curl("Subscribe", topic=topic, newest=1, text=True)
    assert read["records"][0]["valueText"] == value
    for error, code in (
        (curl("Subscribe", topic="missing"), "not_found"),
        (curl("Publish", topic=topic, records=[{}], fencingToken=1), "unimplemented"),
    ):
        assert (error["code"], error["details"][0]["type"]) == (code, "google.rpc.ErrorInfo")


def test_every_unary_method_refuses_what_is_no_request(node: EmbeddedNode) -> None:
    for module in (pb, group_coordinator_service_pb2, metadata_service_pb2):
        (service,) = module.DESCRIPTOR.services_by_name.values()
        for method in service.methods:
            if not method.server_streaming:
                error = call(node, f"{service.name}/{method.name}", [])
                assert error["details"][0]["debug"]["reason"] == "INVALID_REQUEST", method.name


def test_a_change_is_audited_and_not_made_with_an_unknown_field(node: EmbeddedNode) -> None:
    error = call(node, "MetadataService/CreateTopic", {"name": "audited", "onlyIf": 1})
    assert "does not know field 'onlyIf'" in error["message"]
    assert "code" not in call(node, "MetadataService/CreateTopic", {"name": "audited"})
    lines = node.log_path.read_text().splitlines()
    assert any('"audit"' in line and "audited" in line and "127.0.0.1" in line for line in lines)


@pytest.mark.full
def test_a_page_publishes_streams_and_sees_an_error(
    node: EmbeddedNode, origin: str, chromium: Chromium
) -> None:
    chromium.open(f"{origin}/")
    seen = chromium.run(f"""
        const {{ call, stream }} = await import("./connect.js");
        const node = "http://{node.address}", topic = "page", seen = [];
        const publish = (record) =>
            call(node, "BrokerService/Publish", {{ topic, records: [record] }});
        await publish({{ valueText: "ü" }});
        const request = {{ topic, start: {{ earliest: true }}, maxRecords: 3, text: true }};
        for await (const {{ records }} of stream(node, "BrokerService/Subscribe", request)) {{
            seen.push(records[0].valueText.length);
            await publish({{ valueText: records[0].valueText.slice(0, 500).repeat(500) }});
        }}
        await publish({{ value: "no base64" }}).catch((error) => seen.push(error.reason));
        return seen;
    """)
    assert seen == [1, 500, 250_000, "INVALID_REQUEST"]


@pytest.mark.full
def test_a_page_speaks_grpc_web_as_text(
    node: EmbeddedNode, origin: str, chromium: Chromium
) -> None:
    chromium.open(f"{origin}/")
    body = chromium.run(f"""
        const response = await fetch("http://{node.address}/grpc.health.v1.Health/Check", {{
            method: "POST",
            headers: {{ "content-type": "application/grpc-web-text", "x-grpc-web": "1" }},
            body: "AAAAAAA=",
        }});
        return (await response.text()).match(/..../g).map(atob).join("");
    """)
    assert body == "\0\0\0\0\x02\x08\x01" + "\x80\0\0\0\x10grpc-status: 0\r\n"


@pytest.mark.full
def test_the_example_tails_a_topic_until_it_is_left(
    node: EmbeddedNode, origin: str, chromium: Chromium
) -> None:
    newest = "document.querySelector('td:last-child')?.textContent"
    call(node, "BrokerService/Publish", {"topic": "tail", "records": [{"valueText": "<b>old"}]})
    chromium.open(f"{origin}/?node=http://{node.address}&topic=tail")
    assert chromium.until(newest) == "<b>old"
    call(node, "BrokerService/Publish", {"topic": "tail", "records": [{"value": "/w=="}]})
    chromium.until(f"{newest} == 'base64:/w=='")
    assert open_subscriptions(node) == 1
    chromium.open(f"{origin}/?node=http://{node.address}&topic=missing")
    assert chromium.until(FAILURE) == "UNKNOWN_TOPIC: there is no topic 'missing'"
    while open_subscriptions(node):
        time.sleep(0.02)


@pytest.mark.full
def test_a_page_of_another_origin_is_refused(
    node: EmbeddedNode, origin: str, chromium: Chromium
) -> None:
    other = origin.replace("127.0.0.1", "localhost")
    chromium.open(f"{other}/?node=http://{node.address}&topic=tail")
    assert f"cors.allowed.origins={other}" in chromium.until(FAILURE)
    assert f"the origin '{other}' is not in cors.allowed.origins" in node.log_path.read_text()


@pytest.mark.full
def test_a_page_of_the_nodes_own_origin_is_refused(node: EmbeddedNode, chromium: Chromium) -> None:
    """As after DNS rebinding: the browser sends no preflight, and shows the page the response."""
    chromium.open(f"http://{node.address}/")
    status = chromium.run("""
        const response = await fetch("/millstream.v1.MetadataService/ListTopics", {
            method: "POST",
            headers: { "content-type": "application/json" },
            referrerPolicy: "no-referrer",
            body: "{}",
        });
        return response.status;
    """)
    assert status == 403
