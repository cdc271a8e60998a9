"""An unclean election keeps as many records as the remaining replicas have."""

import json
import shutil

import pytest

from millstream import Admin, NewTopic
from millstream_server.cli.main import main
from millstream_server.local_cluster.supervisor import LocalCluster
from tests.cluster.replicated import TOPIC, Writer, check_nothing_lost, partitions, wait_in_sync
from tests.waiting import wait_until


@pytest.mark.parametrize("selection", [f"{TOPIC}:0", pytest.param("--all", marks=pytest.mark.full)])
def test_the_longest_log_is_elected_instead_of_an_empty_or_stale_one(tmp_path, capsys, selection):
    with LocalCluster.create(tmp_path, metadata=1, brokers=3, coordinators=1) as cluster:
        cluster.start()
        cluster.wait_ready()
        servers = cluster.bootstrap_servers
        with Admin(bootstrap_servers=servers) as admin:
            admin.create_topics([NewTopic(TOPIC, 1, 3, {"flush.mode": "page_cache"})])
        empty, stale, longest = map(cluster.node_by_id, partitions(cluster)[0].replica_ids)
        with Writer(cluster) as writer:
            writer.wait_for_more(100)
            cluster.kill(stale.name)
            wait_in_sync(cluster, 2)
            writer.wait_for_more(100)

        cluster.kill(empty.name)
        shutil.rmtree(empty.config["data.dir"])
        wait_in_sync(cluster, 1)
        cluster.kill(longest.name)
        cluster.restart(longest.name)
        wait_until(lambda: partitions(cluster)[0].last_known_eligible_leader_ids)
        cluster.restart(empty.name)
        cluster.restart(stale.name)
        cluster.wait_ready()
        assert partitions(cluster)[0].leader_id is None

        options = ["--unclean", "--yes", "--format", "json", "-b", servers]
        elected = {"topic": TOPIC, "partition": 0, "leaderId": longest.node_id}
        preview = ["partition", "elect", "--dry-run", *options]
        assert main([*preview, f"{TOPIC}:9"]) != 0
        assert "no such partition" in capsys.readouterr().err
        assert main([*preview, f"{TOPIC}:0", "--replica", "99"]) != 0
        assert "node 99 holds no replica" in capsys.readouterr().err
        assert main([*preview, selection]) == 0
        printed = capsys.readouterr()
        assert elected in json.loads(printed.out)
        assert "loses the acknowledged records" in printed.err
        assert partitions(cluster)[0].leader_id is None

        assert main(["partition", "elect", selection, *options]) == 0
        assert elected in json.loads(capsys.readouterr().out)
        wait_in_sync(cluster)
        check_nothing_lost(cluster, writer)
