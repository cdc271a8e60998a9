"""``millstream cluster apply`` on a new cluster in which only two of three brokers have started."""

from dataclasses import replace

import pytest

from millstream import Admin
from millstream_server.cli.main import main
from millstream_server.local_cluster.supervisor import LocalCluster

pytestmark = pytest.mark.full

COMBINED = {"process.roles": ["metadata", "broker"], "default.replication.factor": 0}


def test_no_topic_is_created_until_the_third_node_has_started(tmp_path, capsys, caplog):
    # The command line changes these levels, and caplog restores them.
    for name in ("millstream", "millstream.reach", "millstream.offsets"):
        caplog.set_level("NOTSET", name)
    file = tmp_path / "declaration"
    file.write_text("topics: [{name: single, replicationFactor: 1}, {name: logs}]")
    with LocalCluster.create(tmp_path, config={"kafka.listener": ""}) as reserved:
        plan = reserved.plan
        voters = plan.with_role("metadata")
        nodes = [replace(node, config=node.config | COMBINED) for node in voters]
        command = ["cluster", "apply", str(file), "-b", nodes[0].address]
        with (
            LocalCluster(replace(plan, nodes=[*nodes[:2], voters[2]])) as early,
            LocalCluster(replace(plan, nodes=nodes[2:])) as late,
        ):
            early.start()
            early.kill(voters[2].name)  # The first election needed it, but not its broker.
            assert main([*command, "--timeout=5s"])
            notes = capsys.readouterr().err
            assert "replication factor 2, because node 3 is not running" in notes
            assert notes.count("waiting for the cluster") <= 1
            assert "created" not in notes
            late.start()
            assert main(command) == 0
            with Admin(bootstrap_servers=nodes[0].address) as admin:
                (topic,) = admin.describe_topics(["logs"])
            assert len(topic.partitions[0].replica_ids) == 3
