"""A new cluster forms whatever the order of its metadata nodes and the pauses between them. Each
starts as a container does: ``format --ignore-formatted``, then ``serve``."""

import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from millstream import Admin, NewTopic
from millstream_server.local_cluster import LocalCluster, NodePlan
from millstream_server.local_cluster.process import child_environment
from millstream_server.local_cluster.readiness import is_ready
from tests.waiting import wait_until

pytestmark = pytest.mark.full

TIMEOUT_S = 60.0


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[LocalCluster]:
    """Three metadata nodes, a broker and a coordinator, none of them started."""
    cluster = LocalCluster.create(tmp_path, brokers=1, coordinators=1)
    for node in cluster.plan.nodes:
        node.folder.mkdir(parents=True)
        node.config_path.write_text(node.toml())
    try:
        yield cluster
    finally:
        cluster.kill_all()


def format_folder(node: NodePlan) -> subprocess.CompletedProcess[str]:
    command = ["format", "--ignore-formatted", "--config", str(node.config_path)]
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


def create(cluster: LocalCluster, *names: str) -> None:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic(name, partitions=2) for name in names])


def topics(cluster: LocalCluster) -> set[str]:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        return {topic.name for topic in admin.list_topics()}


@pytest.mark.parametrize("late", ["metadata-1", "metadata-3"])
def test_one_that_comes_when_the_others_have_written_joins_and_counts(
    cluster: LocalCluster, late: str
) -> None:
    first, second = [name for name in ("metadata-1", "metadata-2", "metadata-3") if name != late]
    begin(cluster, first, second, "broker-1")
    wait_ready(cluster, first, second, "broker-1")
    create(cluster, "early")

    # A container that ends between the two steps begins with the first again.
    assert format_folder(cluster.node(late)).returncode == 0
    begin(cluster, late)
    wait_ready(cluster, late)
    create(cluster, "later")

    cluster.kill(first)
    create(cluster, "without-the-first")
    assert {"early", "later", "without-the-first"} <= topics(cluster)

    # From now on an empty folder is a lost disk.
    cluster.restart(first)
    wait_ready(cluster, first)
    cluster.kill(late)
    shutil.rmtree(cluster.node(late).folder / "data")
    refused = format_folder(cluster.node(late))
    assert refused.returncode == 1
    assert "already has a log" in refused.stderr
    assert "format --replace-lost-disk" in refused.stderr


def test_one_that_was_formatted_first_and_starts_last_votes(cluster: LocalCluster) -> None:
    assert format_folder(cluster.node("metadata-1")).returncode == 0
    begin(cluster, "broker-1", "metadata-3", "metadata-2")
    wait_ready(cluster, "metadata-2", "metadata-3", "broker-1")
    create(cluster, "early")
    begin(cluster, "metadata-1")
    wait_ready(cluster, "metadata-1")
    cluster.kill("metadata-3")
    create(cluster, "later")
    assert {"early", "later"} <= topics(cluster)


def test_one_waits_for_another_that_restarts(cluster: LocalCluster) -> None:
    begin(cluster, "metadata-1", "metadata-2", "broker-1")
    wait_ready(cluster, "metadata-1", "metadata-2", "broker-1")
    create(cluster, "early")
    cluster.kill("metadata-2")
    late = cluster.node("metadata-3")
    refused = format_folder(late)
    assert refused.returncode == 1
    assert "cannot join them now" in refused.stderr
    cluster.restart("metadata-2")
    begin(cluster, "metadata-3")
    wait_ready(cluster, "metadata-1", "metadata-2", "metadata-3")
    create(cluster, "later")
    assert {"early", "later"} <= topics(cluster)
