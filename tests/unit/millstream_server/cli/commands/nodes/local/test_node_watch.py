"""When ``millstream up --brokers`` starts a node again, with programs that stand in for nodes."""

import os
import sys
from types import SimpleNamespace

import pytest

from millstream_server.cli.commands.nodes.local.node_watch import NodeWatch
from millstream_server.local_cluster import LocalCluster, plan_cluster

pytestmark = pytest.mark.slow


@pytest.fixture
def cluster(tmp_path):
    with LocalCluster(
        plan_cluster(tmp_path, range(1, 7), cluster_id="c", metadata=1, brokers=1, coordinators=1),
        command=lambda node: [sys.executable, "-c", "import signal; signal.pause()"],
        ready=lambda node: True,
        prepare=lambda plan: None,
    ) as made:
        made.start()
        made.kill("broker-1")
        yield made


def test_a_node_that_exits_is_named_by_its_id_and_restarted_after_a_pause(cluster):
    notes = []
    watch = NodeWatch(cluster, SimpleNamespace(note=notes.append), restarts=True)
    watch.check(0)
    watch.check(1)
    assert cluster.ended() == ["broker-1"]
    watch.check(2)
    assert not cluster.ended()
    assert notes == [
        "broker 2 exited; restarting it in 2 s",
        f"broker 2 restarted as process {cluster.pid('broker-1')}",
    ]


def test_without_restarts_a_node_stays_down_until_the_user_asks_for_it(cluster):
    notes = []
    watch = NodeWatch(cluster, SimpleNamespace(note=notes.append), restarts=False)
    watch.check(0)
    watch.check(3600)
    assert notes == [f"broker 2 exited; it stays down until you run: kill -USR1 {os.getpid()}"]
    watch.ask_for_restart()
    watch.check(3601)
    assert not cluster.ended()
    cluster.kill("broker-1")
    watch.check(3602)
    assert cluster.ended() == ["broker-1"]
