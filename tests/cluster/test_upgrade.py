"""A cluster of the released version is upgraded under load, one node after another."""

import os
import signal
import uuid
from functools import partial
from pathlib import Path

import pytest

from millstream import Admin, NewTopic
from millstream_server.local_cluster.plan import NodePlan, plan_cluster, port_count
from millstream_server.local_cluster.supervisor import LocalCluster
from millstream_server.runtime.network.ports import ReservedPorts
from tests.cluster import released
from tests.cluster.replicated import TOPIC, Writer, check_nothing_lost, wait_in_sync
from tests.waiting import wait_until

pytestmark = pytest.mark.full

# Version 0.1.0.
RELEASE = "f6c3630"
NODES = (3, 3, 2)


def restart(cluster: LocalCluster, node: NodePlan) -> None:
    pid = cluster.pid(node.name)
    assert pid is not None
    os.kill(pid, signal.SIGTERM)
    wait_until(lambda: not cluster.is_running(node.name), f"{node.name} stopped")
    cluster.restart(node.name)
    cluster.wait_ready()


def test_a_released_cluster_is_upgraded_node_by_node_under_load(tmp_path: Path) -> None:
    release = released.unpack_release(tmp_path, RELEASE)
    with ReservedPorts() as ports:
        plan = plan_cluster(
            tmp_path / "cluster",
            ports.take_all([0] * port_count(*NODES)),
            cluster_id=str(uuid.uuid4()),
        )
        with LocalCluster(
            plan, command=released.command, prepare=partial(released.format_with, release)
        ) as cluster:
            cluster.start()
            with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
                admin.create_topics([NewTopic(TOPIC, 6, 3)])
            old = released.program(release, cluster.bootstrap_servers, TOPIC)
            with old as found, Writer(cluster) as writer:
                writer.wait_for_more(500)
                for node in plan.nodes:
                    released.run_version(node)
                    restart(cluster, node)
                    wait_in_sync(cluster)
                    writer.wait_for_more(200)
            check_nothing_lost(cluster, writer)
        assert found["acknowledged"] > 0
        assert not found["failed"]
        assert found["unread"] == 0
