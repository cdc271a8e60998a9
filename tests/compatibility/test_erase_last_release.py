"""``millstream erase`` previews, but never erases, through a broker of 0.7.0."""

import pytest

from millstream_server.local_cluster import LocalCluster, ReservedPorts
from millstream_server.local_cluster.plan import plan_cluster, port_count
from millstream_server.local_cluster.supervisor import format_folders
from tests.cluster.erasing import SECRET, command_runner, consumed, write
from tests.cluster.released import command, run_version, unpack_release
from tests.releases import RELEASES

pytestmark = pytest.mark.full


def test_a_broker_that_deletes_unscanned_records_erases_nothing(tmp_path, capsys):
    old = unpack_release(tmp_path, RELEASES["0.7.0"])
    run = command_runner(capsys)

    def prepare(plan):
        format_folders(plan)
        for node in plan.nodes:
            run_version(node, old)

    with ReservedPorts() as ports:
        taken = ports.take_all([0] * port_count(1, 1, 1))
        plan = plan_cluster(
            tmp_path / "cluster", taken, cluster_id="old", metadata=1, brokers=1, coordinators=1
        )
        with LocalCluster(plan, command=command, prepare=prepare) as cluster:
            cluster.start()
            cluster.wait_ready()
            run(cluster, "topic", "create", "app", "-p", "1")
            write(cluster, "app")
            assert "would erase 3 records" in run(cluster, "erase", "app", SECRET, "--dry-run")
            assert "runs release 0.7.0" in run(cluster, "erase", "app", SECRET, "--yes", fails=True)
            assert len(consumed(cluster, "app")) == 30
