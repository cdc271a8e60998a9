"""Chromium loads the console's files from real nodes, which tell its calls from those of other
sites. The application itself is tested in tests/console."""

import json
import re
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

import pytest

from millstream.testing import Cluster
from millstream_server.local_cluster import ReservedPorts
from tests.cluster.chromium import Chromium
from tests.cluster.embedded_node import EmbeddedNode
from tests.security.test_up_secure import up

# These names resolve to this machine, as they would after DNS rebinding.
RESOLVER = (
    "--host-resolver-rules=MAP *.test 127.0.0.1, MAP * ~NOTFOUND, "
    "EXCLUDE 127.0.0.1, EXCLUDE localhost"
)
LIST_TOPICS = """
    const headers = { "content-type": "application/json", ...%s };
    const path = "/millstream.v1.MetadataService/ListTopics";
    const response = await fetch(path, { method: "POST", headers, body: "{}" });
    return [response.status, response.headers.get("www-authenticate"), await response.json()];
"""
PROTOCOLS = """
    const files = performance.getEntries().filter((one) => one.name.includes("/console/"));
    return files.map((one) => `${one.nextHopProtocol} ${one.responseStatus}`);
"""


@pytest.fixture(scope="module")
def chromium(tmp_path_factory):
    # Chromium has no flag that adds a CA.
    flags = RESOLVER, "--ignore-certificate-errors"
    with closing(Chromium(tmp_path_factory.mktemp("chromium"), *flags)) as made:
        yield made


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ReservedPorts() as ports:
        port = ports.take()
        made = EmbeddedNode(
            tmp_path_factory.mktemp("node"),
            port=port,
            console_enable=True,
            console_origins=f"http://listed.test:{port}",
        )
        made.start()
        yield made
        made.stop()


@pytest.mark.full
@pytest.mark.parametrize("host", ["127.0.0.1", "localhost", "listed.test"])
def test_the_console_loads_and_calls_its_node_without_a_warning(node, chromium, host):
    logged = len(node.log_path.read_text())
    chromium.open(f"http://{node.address.replace('127.0.0.1', host)}/#/topics")
    assert set(chromium.run(PROTOCOLS)) == {"http/1.1 200"}
    assert chromium.run(LIST_TOPICS % "{}")[0] == 200
    lines = node.log_path.read_text()[logged:]
    assert "connection rejected" not in lines
    assert '"audit"' not in lines


@pytest.mark.full
def test_a_site_that_points_its_name_at_the_node_gets_neither_files_nor_data(node, chromium):
    origin = f"http://{node.address.replace('127.0.0.1', 'rebound.test')}"
    chromium.open(f"{origin}/")
    assert f"add {origin} to console.origins" in chromium.run("return document.body.textContent")
    status, _, error = chromium.run(LIST_TOPICS % "{}")
    assert (status, error["code"]) == (403, "permission_denied")


@pytest.mark.full
def test_a_secure_node_serves_the_files_to_anyone_and_data_after_a_login(chromium, tmp_path):
    with up(tmp_path, "--secure") as text:
        url = re.search(r"The console is at (https://\S+)", text)[1]
        token = Path(re.search(r"admin token: cat (.*)", text)[1]).read_text().strip()
        chromium.open(f"{url}/#/topics")
        assert set(chromium.run(PROTOCOLS)) == {"h2 200"}
        status, challenge, error = chromium.run(LIST_TOPICS % "{}")
        assert (status, challenge, error["code"]) == (401, "Bearer", "unauthenticated")
        assert (
            chromium.run(LIST_TOPICS % json.dumps({"authorization": f"Bearer {token}"}))[0] == 200
        )


def test_the_brokers_of_a_test_cluster_serve_the_console():
    def status_at(address):
        with closing(HTTPConnection(address)) as connection:
            connection.request("GET", "/")
            return connection.getresponse().status

    with Cluster(2, console_enable=True) as cluster:
        assert [status_at(one) for one in cluster.bootstrap_servers.split(",")] == [200, 200]
