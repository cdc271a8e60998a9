"""The schema registry beside the nodes and the command line of 0.6.0."""

import subprocess

import pytest

from millstream import Admin, Schema, UnsupportedError
from millstream.testing import Cluster
from millstream_server.local_cluster import LocalCluster, ReservedPorts
from millstream_server.local_cluster.plan import plan_cluster, port_count
from tests.cluster.released import command, python, run_version
from tests.repository import ROOT
from tests.waiting import LIMIT_S, wait_until

pytestmark = pytest.mark.full


def test_schemas_are_unsupported_while_a_node_runs_the_release(release_0_6, tmp_path):
    with ReservedPorts() as ports:
        plan = plan_cluster(
            tmp_path,
            ports.take_all([0] * port_count(1, 1, 1)),
            cluster_id="mixed",
            metadata=1,
            brokers=1,
            coordinators=1,
        )
        for node in plan.nodes:
            node.folder.mkdir(parents=True, exist_ok=True)
            run_version(node, release_0_6 if node.role == "metadata" else ROOT)
        with LocalCluster(plan, command=command) as cluster:
            cluster.start()
            with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
                wait_until(lambda: admin.describe_quorum().metadata_version > 1, "the raise")
                with pytest.raises(UnsupportedError, match="schemas need metadata version 17"):
                    admin.register_schema("orders-value", Schema('"int"'))


def test_a_backup_by_the_releases_command_has_the_schemas(release_0_6, tmp_path):
    url = (tmp_path / "backup").as_uri()
    with Cluster() as cluster, Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        schema_id = admin.register_schema("orders-value", Schema('"int"')).version.id
        words = ["-m", "millstream_server.cli", "backup", url, "-b", cluster.bootstrap_servers]
        subprocess.run([*python(release_0_6), *words], timeout=LIMIT_S, check=True)
    assert not list(tmp_path.rglob("*.schemas"))
    with (
        Cluster(restore_from=url) as cluster,
        Admin(bootstrap_servers=cluster.bootstrap_servers) as admin,
    ):
        assert admin.describe_schema(schema_id).schema.text == '"int"'
