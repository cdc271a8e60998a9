"""Checks the lines that the nodes of a cluster log during a rolling restart."""

import json
import os
import signal
from collections import defaultdict
from pathlib import Path

import pytest

from millstream import Admin, NewTopic
from millstream_server.local_cluster.supervisor import LocalCluster
from tests.cluster.replicated import TOPIC, Writer
from tests.waiting import wait_until

pytestmark = pytest.mark.full


def test_planned_restarts_warn_of_nothing_and_lines_can_be_searched(tmp_path: Path) -> None:
    with LocalCluster.create(tmp_path / "cluster", coordinators=1) as cluster:
        cluster.start()
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            admin.create_topics([NewTopic(TOPIC, 3, 3)])
        with Writer(cluster, pause_s=0.05) as writer:
            writer.wait_for_more(100)
            for node in cluster.plan.nodes:
                pid = cluster.pid(node.name)
                assert pid is not None
                os.kill(pid, signal.SIGTERM)
                wait_until(lambda: not cluster.is_running(node.name), "it stops")  # noqa: B023
                cluster.restart(node.name)
                cluster.wait_ready()
            writer.wait_for_more(100)
        kinds = defaultdict(set)
        for node in cluster.plan.nodes:
            for text in node.log_path.read_text().splitlines():
                line = json.loads(text)
                assert line["node_id"] == node.node_id
                assert line["level"] == "info", text
                for field, value in line.items():
                    if value is not None:
                        kinds[field].add(type(value))
        assert {field: types for field, types in kinds.items() if len(types) > 1} == {}
