"""Two nodes that have IPv6 addresses only, over mutual TLS, as in a cluster with IPv6 pods."""

import json
import socket
import subprocess
import sys
from collections.abc import Iterator, Mapping
from http.client import HTTPConnection
from pathlib import Path

import pytest

from millstream import Admin, Consumer, NewTopic, Producer
from millstream_server.local_cluster import ReservedPorts
from tests.cluster.embedded_node import EmbeddedNode
from tests.fakes.certificate_authority import Authority, node_name

pytestmark = [
    pytest.mark.skipif(not socket.has_ipv6, reason="this machine has no IPv6"),
    pytest.mark.full,
]
CLUSTER_ID = "six"


class SixNodes:
    """Node 1 has all roles, and node 2 holds the other replicas."""

    def __init__(self, folder: Path, ports: ReservedPorts) -> None:
        authority = Authority(folder / "tls")
        first, self.admin_port, second = ports.take_all([0, 0, 0])
        self.addresses = [f"[::1]:{first}", f"[::1]:{second}"]
        common = {
            "cluster_id": CLUSTER_ID,
            # The address is spelled differently from the listener's address.
            "controller_quorum_voters": f"1@[0:0:0:0:0:0:0:1]:{first}",
            "plaintext_allow": True,
        }
        self.nodes = []
        for node_id, address in enumerate(self.addresses, 1):
            issued = authority.issue(f"node-{node_id}", node_name(CLUSTER_ID, node_id), "::1")
            own = {**authority.node_keys(*issued), "listeners": address, "node.id": node_id}
            if node_id == 1:
                own["admin.listener"] = f"[::]:{self.admin_port}"
            else:
                own["process.roles"] = "broker"
            self.nodes.append(EmbeddedNode(folder / str(node_id), **common, **own))
        self.nodes[0].admin_port = self.admin_port
        self.client: Mapping[str, str] = {
            "bootstrap.servers": ",".join(self.addresses),
            **authority.client(),
        }


@pytest.fixture(scope="module")
def six(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SixNodes]:
    with ReservedPorts() as ports:
        made = SixNodes(tmp_path_factory.mktemp("six"), ports)
        try:
            for node in made.nodes:
                node.start()
            yield made
        finally:
            for node in reversed(made.nodes):
                node.stop()


def test_records_are_replicated_and_read_by_a_group(six: SixNodes) -> None:
    with Admin.from_config(six.client) as admin:
        admin.create_topics([NewTopic("t", partitions=2, replication_factor=2)])
        cluster = admin.describe_cluster()
        assert sorted(node.address for node in cluster.nodes) == sorted(six.addresses)
    with Producer.from_config(six.client) as producer:
        for number in range(20):
            producer.send("t", b"%d" % number, partition=number % 2).result()
    options = {**six.client, "group.id": "g", "auto.offset.reset": "earliest"}
    read: set[bytes] = set()
    with Consumer.from_config(options) as consumer:
        consumer.subscribe(["t"])
        while len(read) < 20:
            read |= {bytes(record.value) for record in consumer.consume(20, timeout=1.0)}
        consumer.commit()
        with Admin.from_config(six.client) as admin:
            (group,) = admin.describe_groups(["g"])
    assert [member.client_host for member in group.members] == ["::1"]


def test_the_command_line_finds_the_cluster_healthy(six: SixNodes) -> None:
    flags = [word for key, value in six.client.items() for word in ("-X", f"{key}={value}")]
    done = subprocess.run(
        [sys.executable, "-m", "millstream_server.cli", "health", "--format", "json", *flags],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert json.loads(done.stdout)["status"] == "OK", done.stdout + done.stderr


@pytest.mark.parametrize("host", ["::1", "127.0.0.1"])
def test_probes_reach_the_admin_port_by_either_family(six: SixNodes, host: str) -> None:
    probe = HTTPConnection(host, six.admin_port, timeout=10)
    probe.request("GET", "/readyz")
    assert probe.getresponse().status == 200
    probe.close()
