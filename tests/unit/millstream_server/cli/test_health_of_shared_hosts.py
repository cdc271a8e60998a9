"""``millstream health`` reports a shared host only if the brokers really share one."""

from millstream.testing import Cluster
from millstream_server.cli.admin import gateway
from millstream_server.cli.main import main


def test_brokers_behind_one_external_host_are_healthy(monkeypatch, capsys, quiet_nodes):
    describe = gateway.describe_cluster

    def from_outside(admin):
        cluster = describe(admin)
        return {**cluster, "nodes": [{**one, "host": "gate.example"} for one in cluster["nodes"]]}

    monkeypatch.setattr(gateway, "describe_cluster", from_outside)
    with Cluster(brokers=2) as cluster:
        assert main(["health", "-b", cluster.bootstrap_servers]) == 0, capsys.readouterr()
