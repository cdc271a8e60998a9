"""``millstream cluster replicate`` on a single node's data, after two brokers have joined it."""

import json
import os
import signal
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import pytest

from millstream import Admin, NewTopic, Producer
from millstream._client.cluster import PartitionInfo
from tests.cluster.embedded_node import EmbeddedNode
from tests.cluster.manual import ROOT, Terminal, examples
from tests.cluster.replicated import TOPIC, Writer, check_nothing_lost
from tests.cluster.scraping import values
from tests.compatibility.release import stored_by, unpack
from tests.compatibility.stored import GROUP, read_topic
from tests.waiting import wait_until

pytestmark = pytest.mark.full

RELEASE = "27fb9a8"
COMMAND = (sys.executable, "-m", "millstream_server.cli")
SETTINGS = {"log_retention_ms": -1, "broker_session_timeout_ms": 20_000}


@dataclass
class Grown:
    nodes: dict[int, EmbeddedNode]
    admin: Admin
    bootstrap_servers: str

    def start(self, *arguments: str) -> "subprocess.Popen[str]":
        return subprocess.Popen(
            [*COMMAND, "cluster", *arguments, "-b", self.bootstrap_servers],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            # A test runner that was started in the background ignores SIGINT, and so would this.
            preexec_fn=lambda: signal.signal(signal.SIGINT, signal.default_int_handler),
        )

    def run(self, *arguments: str) -> tuple[int, str, str]:
        process = self.start(*arguments, "--timeout", "90s")
        out, err = process.communicate()
        return process.returncode, out, err

    def partitions(self) -> dict[tuple[str, int], PartitionInfo]:
        topics = self.admin.list_topics(include_internal=True)
        return {(topic.name, one.partition): one for topic in topics for one in topic.partitions}

    def moving(self) -> int:
        return len(self.admin.list_partition_reassignments().reassignments)


@pytest.fixture
def grown(tmp_path: Path) -> Iterator[Grown]:
    """Node 1 has all roles and the data of release 0.2.0. Nodes 2 and 3 are empty."""
    unpack(RELEASE, tmp_path / "1")
    with ExitStack() as stack:
        first = EmbeddedNode(tmp_path / "1", **SETTINGS)
        stack.callback(first.kill)
        first.start()
        admin = stack.enter_context(
            Admin(bootstrap_servers=first.address, default_api_timeout_ms=90_000)
        )
        admin.create_topics([NewTopic(TOPIC, 6)])
        nodes = {1: first}
        for node_id in (2, 3):
            node = nodes[node_id] = EmbeddedNode(
                tmp_path / str(node_id),
                node_id=node_id,
                process_roles="broker,coordinator",
                cluster_id=admin.describe_cluster().cluster_id,
                controller_quorum_voters=f"1@{first.address}",
                **SETTINGS,
            )
            stack.callback(node.kill)
            node.start()
        yield Grown(nodes, admin, first.address)


def test_the_topics_of_a_single_node_become_as_durable_as_new_ones(
    grown: Grown, tmp_path: Path
) -> None:
    admin = grown.admin
    admin.create_topics([NewTopic("relaxed", 1, 1, {"min.insync.replicas": "1"})])
    admin.create_topics([NewTopic("strict", 1, 1, {"min.insync.replicas": "3"})])
    offsets = admin.list_group_offsets(GROUP)

    code, out, _ = grown.run("health", "--wait", "--format", "json")
    health = json.loads(out)
    assert (code, health["status"], health["healthy"]) == (0, "WARNING", True)
    assert "`millstream cluster replicate`" in health["findings"][0]["text"]
    wait_until(lambda: "fewer than 3 replicas" in str(admin.describe_health()), "the warning")
    metric = "millstream_low_replication_partitions"
    assert list(values(grown.nodes[1].admin_port, metric)) == [len(grown.partitions())]

    code, out, _ = grown.run("replicate", "--dry-run", "--throttle", "5", "--format", "json")
    assert (code, len(json.loads(out)["partitions"])) == (0, len(grown.partitions()))
    assert {len(one.replica_ids) for one in grown.partitions().values()} == {1}
    assert admin.list_partition_reassignments().throttle_bytes_per_s == 0

    environment = {"MILLSTREAM_BOOTSTRAP_SERVERS": grown.bootstrap_servers}
    terminal = Terminal(tmp_path, environment)
    with Writer(grown, pause_s=0.02) as writer:
        writer.wait_for_more(100)
        for example in examples(ROOT / "docs/operating/changing-a-cluster.md"):
            if example.heading == "Raising the replication factor":
                terminal.check(example)
        writer.wait_for_more(100)
    check_nothing_lost(grown, writer)

    admin.create_topics([NewTopic("new", 3)])
    found = grown.partitions()
    assert any(topic == "__consumer_offsets" for topic, _ in found)
    for (topic, _), one in found.items():
        assert sorted(one.replica_ids) == [1, 2, 3]
        assert one.min_in_sync_replicas == {"relaxed": 1, "strict": 3}.get(topic, 2)
    preferred = Counter(one.replica_ids[0] for one in found.values())
    assert max(preferred.values()) - min(preferred[one] for one in grown.nodes) <= 1
    assert {one.leader_id for (topic, _), one in found.items() if topic == TOPIC} == {1, 2, 3}
    assert admin.list_group_offsets(GROUP) == offsets
    assert read_topic(grown.bootstrap_servers, "plain") == stored_by(RELEASE)["topics"]["plain"]
    for number in range(12):
        admin.reset_group_offsets(f"group-{number}", dict.fromkeys(offsets, 0))
    assert {group.coordinator_id for group in admin.list_groups()} == {1, 2, 3}
    wait_until(lambda: admin.describe_health().status == "OK", "health")
    code, _, err = grown.run("replicate", "--factor", "2")
    assert (code, err) == (0, "Every topic already has 2 or more replicas.\n")


def test_the_command_survives_an_interruption_and_names_a_broker_that_is_down(grown: Grown) -> None:
    with Producer(bootstrap_servers=grown.bootstrap_servers) as producer:
        for _ in range(40):
            producer.send(TOPIC, os.urandom(200_000), partition=0)
    grown.nodes[3].stop()
    wait_until(lambda: grown.admin.describe_brokers()[2].node.fenced, "broker 3 is fenced")
    code, _, err = grown.run("replicate")
    assert (code, "cannot get 3 replicas, because broker 3 is down" in err) == (1, True), err
    assert not grown.moving()
    grown.nodes[3].start()

    process = grown.start("replicate", "--throttle", "1000", "--timeout", "90s")
    try:
        wait_until(
            lambda: all(len(one.replica_ids) == 3 for one in grown.partitions().values()),
            "all reassignments have begun",
        )
    finally:
        process.send_signal(signal.SIGINT)
        process.communicate()
    assert process.returncode == 130
    assert grown.moving()

    grown.admin.alter_partition_reassignments({}, throttle_bytes_per_s=0)
    code, _, err = grown.run("replicate")
    assert (code, grown.moving()) == (0, 0), err
    for one in grown.partitions().values():
        assert (len(one.replica_ids), one.min_in_sync_replicas) == (3, 2)
