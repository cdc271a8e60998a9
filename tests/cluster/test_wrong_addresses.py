"""A node whose ``advertised.listeners`` was copied from another node, or mistyped."""

import json
import subprocess
import sys

import pytest

from millstream import Admin, NewTopic
from millstream_server.runtime.network.ports import ReservedPorts
from tests.cluster.embedded_node import EmbeddedNode
from tests.waiting import wait_until

pytestmark = pytest.mark.full


@pytest.fixture(scope="module")
def first(tmp_path_factory):
    folder = tmp_path_factory.mktemp("first")
    node = EmbeddedNode(folder, cluster_id="addresses", broker_session_timeout_ms=20_000)
    try:
        node.start()
        yield node
    finally:
        node.kill()


def broker(first, folder, node_id, advertised, **settings):
    return EmbeddedNode(
        folder,
        node_id=node_id,
        process_roles="broker",
        cluster_id="addresses",
        controller_quorum_voters=f"1@{first.address}",
        advertised_listeners=advertised,
        **settings,
    )


def cluster_command(first, *arguments):
    command = [sys.executable, "-m", "millstream_server.cli", "cluster", *arguments]
    options = ["-b", first.address, "--timeout", "5s", "--format", "json"]
    return subprocess.run([*command, *options], capture_output=True, text=True, check=False)


def test_a_node_with_the_address_of_a_running_node_exits_and_names_both(first, tmp_path):
    node = broker(first, tmp_path, 2, first.address)
    try:
        with pytest.raises(RuntimeError, match="did not become ready"):
            node.start()
    finally:
        node.kill()
    (line,) = [one for one in node.log_path.read_text().splitlines() if "cannot run" in one]
    assert f"node 2 advertises {first.address}, but node 1 is running with that address" in line
    assert "advertised.listeners" in line


def test_a_broker_with_a_mistyped_address_is_unhealthy_and_gets_no_leadership(first, tmp_path):
    def is_reported():
        done = cluster_command(first, "health")
        texts = [one["text"] for one in json.loads(done.stdout)["findings"]]
        return done.returncode == 1 and texts[0].startswith("broker 3 is not responding")

    def is_skipped():
        done = cluster_command(first, "replicate")
        return done.returncode == 1 and "because broker 3 is not responding" in done.stderr

    with ReservedPorts() as ports, Admin(bootstrap_servers=first.address) as admin:
        admin.create_topics([NewTopic("orders", 4)])
        nowhere = f"127.0.0.1:{ports.take()}"
        node = broker(first, tmp_path, 3, nowhere, broker_session_timeout_ms=20_000)
        try:
            node.start()
            wait_until(is_reported, "the finding")
            wait_until(is_skipped, "the error of replicate")
            (topic,) = admin.describe_topics(["orders"])
        finally:
            node.kill()
    assert {(one.leader_id, one.replica_ids) for one in topic.partitions} == {(1, (1,))}
