"""The health commands keep their output and their exit codes with brokers of the last release."""

import json

import pytest

from millstream import Admin, NewTopic
from millstream_server.cli.main import main
from millstream_server.local_cluster import LocalCluster, ReservedPorts
from millstream_server.local_cluster.plan import plan_cluster, port_count
from millstream_server.local_cluster.supervisor import format_folders
from tests.cluster.released import command, run_version, unpack_release
from tests.releases import LAST_VERSION, RELEASES
from tests.waiting import wait_until

pytestmark = pytest.mark.full


def test_advice_and_failures_are_distinguished(tmp_path, capsys):
    old = unpack_release(tmp_path, RELEASES[LAST_VERSION])

    def prepare(plan):
        format_folders(plan)
        for node in plan.nodes:
            run_version(node, old)

    def check(text):
        exit_code = main(["cluster", "health", "-b", survivor, "--timeout=3", "--format=json"])
        printed = capsys.readouterr().out
        return text in printed and (exit_code, json.loads(printed).get("brokers"))

    with ReservedPorts() as ports:
        taken = ports.take_all([0] * port_count(1, 2, 1))
        plan = plan_cluster(
            tmp_path / "cluster", taken, cluster_id="old", metadata=1, brokers=2, coordinators=1
        )
        voter, _, second_broker, _ = plan.nodes
        with LocalCluster(plan, command=command, prepare=prepare) as cluster:
            cluster.start()
            cluster.wait_ready()
            survivor = cluster.bootstrap_servers.split(",")[0]
            with Admin(bootstrap_servers=survivor) as admin:
                admin.create_topics([NewTopic("single", 1, 1)])
            wait_until(lambda: check("fewer than 2 replicas") == (0, 2), "the advice")
            cluster.kill(second_broker.name)
            wait_until(lambda: check("is down") == (1, 1), "the killed broker")
            cluster.kill(voter.name)
            wait_until(lambda: check("the metadata quorum") == (1, 1), "the lost quorum")
