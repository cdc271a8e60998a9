"""Starts the nodes of a cluster as containers do: ``format --ignore-formatted``, then ``serve``."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from millstream import Admin, NewTopic
from millstream_server.local_cluster import LocalCluster, NodePlan
from millstream_server.local_cluster.process import child_environment
from millstream_server.local_cluster.readiness import is_ready
from tests.waiting import wait_until

TIMEOUT_S = 60.0


@contextmanager
def planned(folder: Path) -> Iterator[LocalCluster]:
    """Three metadata nodes, a broker and a coordinator, none of them started."""
    cluster = LocalCluster.create(folder, brokers=1, coordinators=1)
    for node in cluster.plan.nodes:
        node.folder.mkdir(parents=True)
        node.config_path.write_text(node.toml())
    try:
        yield cluster
    finally:
        cluster.kill_all()


def format_folder(node: NodePlan, *options: str) -> subprocess.CompletedProcess[str]:
    command = ["format", "--ignore-formatted", *options, "--config", str(node.config_path)]
    return subprocess.run(
        [sys.executable, "-m", "millstream_server.cli", *command],
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        env=child_environment({}),
        check=False,
    )


def begin(cluster: LocalCluster, *names: str) -> None:
    for name in names:
        done = format_folder(cluster.node(name))
        assert done.returncode == 0, done.stderr
        cluster.restart(name)


def wait_ready(cluster: LocalCluster, *names: str) -> None:
    for name in names:
        port = cluster.node(name).admin_port
        wait_until(lambda port=port: is_ready("127.0.0.1", port), f"{name} is ready")


def wait_logged(cluster: LocalCluster, name: str, text: str) -> None:
    path = cluster.node(name).log_path
    wait_until(lambda: text in path.read_text(), f"{name} logs {text!r}")


def wait_until_it_awaits(cluster: LocalCluster, name: str, awaited: str) -> None:
    """Wait until a voter logs that it lacks the report of only one other voter. It is not ready."""
    wait_logged(cluster, name, f"until metadata node {cluster.node(awaited).node_id} reports")
    assert not is_ready("127.0.0.1", cluster.node(name).admin_port)


def create(cluster: LocalCluster, *names: str) -> None:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic(name, partitions=2) for name in names])


def topics(cluster: LocalCluster) -> set[str]:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        return {topic.name for topic in admin.list_topics()}
