"""A node is ready once others may rely on it."""

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from millstream import Admin, NewTopic
from millstream_server.local_cluster import LocalCluster
from millstream_server.local_cluster.readiness import is_ready
from tests.cluster.replicated import TOPIC, Writer, partitions
from tests.waiting import wait_until

pytestmark = pytest.mark.full


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[LocalCluster]:
    """Waits for replicas as long as a real cluster does."""
    config = {"ready.timeout.ms": 1_800_000}
    cluster = LocalCluster.create(tmp_path, metadata=1, coordinators=1, config=config)
    cluster.start()
    try:
        yield cluster
    finally:
        cluster.stop()


def test_a_broker_with_an_empty_disk_is_ready_when_everything_is_in_sync(
    cluster: LocalCluster,
) -> None:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic(TOPIC, partitions=6)])
    emptied = cluster.node("broker-2")
    with Writer(cluster, padding=b"." * 5_000) as writer:
        writer.wait_for_more(2_000)
        cluster.kill(emptied.name)
        shutil.rmtree(emptied.folder / "data")
        writer.wait_for_more(500)
        cluster.restart(emptied.name)
        wait_until(lambda: is_ready("127.0.0.1", emptied.admin_port), "ready")
        assert all(emptied.node_id in one.in_sync_replica_ids for one in partitions(cluster))
    assert not writer.failures


def test_after_all_were_killed_those_that_start_become_ready_without_the_others(
    cluster: LocalCluster,
) -> None:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic(TOPIC, partitions=6)])
    with Writer(cluster, padding=b"." * 5_000) as writer:
        writer.wait_for_more(1_000)
        names = [node.name for node in cluster.plan.nodes]
        for name in names:
            cluster.kill(name)
        # Kubernetes starts a broker only when the one before it is ready.
        for name in names:
            if name != "broker-3":
                cluster.restart(name)
                port = cluster.node(name).admin_port
                wait_until(lambda port=port: is_ready("127.0.0.1", port), f"{name} is ready")
        writer.wait_for_more(100)
    assert not writer.failures
