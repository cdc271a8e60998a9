"""The feature gate in a cluster that mixes nodes of 0.2.0 with nodes of this source tree."""

from dataclasses import replace
from pathlib import Path

import pytest

from millstream import Admin, NewTopic
from millstream_metadata.metadata_version import LATEST_VERSION
from millstream_server.local_cluster import LocalCluster, NodePlan, ReservedPorts
from millstream_server.local_cluster.plan import ClusterPlan, plan_cluster, port_count
from millstream_server.local_cluster.supervisor import admin_port_is_ready, format_folders
from tests.cluster.released import command, run_version, unpack_release
from tests.cluster.scraping import samples, values
from tests.waiting import wait_until

# Version 0.2.0, the last one without the feature gate.
RELEASE = "27fb9a8"
NEW = Path(__file__).resolve().parents[2]

pytestmark = pytest.mark.full


def switch(cluster: LocalCluster, source: Path, *nodes: NodePlan) -> None:
    """Restart nodes with this source, and with the settings in their plans."""
    for node in nodes:
        cluster.kill(node.name)
    for node in nodes:
        run_version(node, source)
        node.config_path.write_text(node.toml())
        cluster.restart(node.name)


def metadata_versions(*voters: NodePlan) -> set[float]:
    return {
        one for node in voters for one in values(node.admin_port, "millstream_metadata_version")
    }


def wait_until_held_back_by(cluster: LocalCluster, node: NodePlan, cause: str) -> None:
    voters = cluster.plan.with_role("metadata")

    def limits() -> list[dict[str, str]]:
        found = [one for voter in voters for one in samples(voter.admin_port)]
        return [one.labels for one in found if one.name == "millstream_metadata_version_limit"]

    wait_until(lambda: all(map(admin_port_is_ready, voters)), "the voters are ready")
    wait_until(lambda: limits() == [{"node_id": str(node.node_id), "cause": cause}], cause)
    assert metadata_versions(*voters) == {1}


def topics_after_creating(cluster: LocalCluster, name: str) -> set[str]:
    cluster.wait_ready()
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic(name)])
        return {topic.name for topic in admin.list_topics()}


def assert_exits(cluster: LocalCluster, node: NodePlan, message: str) -> None:
    wait_until(lambda: not cluster.is_running(node.name), f"{node.name} exits")
    assert message in node.log_path.read_text()


def test_a_new_metadata_command_waits_until_all_nodes_are_upgraded(tmp_path: Path) -> None:
    """A voter of 0.2.0 exits when it reaches the new command, as the end of this test shows. So
    the successful rollback proves that the command was not in the log until then."""
    old = unpack_release(tmp_path, RELEASE)
    with ReservedPorts() as ports:
        plan = plan_cluster(
            tmp_path / "cluster",
            ports.take_all([0] * port_count(2, 1, 1)),
            cluster_id="mixed",
            metadata=2,
            brokers=1,
            coordinators=1,
        )
        first, second, _, coordinator = plan.nodes
        held = replace(coordinator, config={**coordinator.config, "metadata.version.max": 1})

        def prepare(plan: ClusterPlan) -> None:
            format_folders(plan)
            for node in plan.nodes:
                run_version(node, old if node is second else NEW)

        with LocalCluster(plan, command=command, prepare=prepare) as cluster:
            cluster.start()
            topics_after_creating(cluster, "a")
            assert metadata_versions(first) == {1}

            cluster.kill(coordinator.name)
            switch(cluster, NEW, second)
            wait_until_held_back_by(cluster, coordinator, "disconnected")
            switch(cluster, old, coordinator)
            wait_until_held_back_by(cluster, coordinator, "software")
            switch(cluster, NEW, held)
            wait_until_held_back_by(cluster, coordinator, "setting")
            topics_after_creating(cluster, "b")
            with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
                quorum = admin.describe_quorum()
            assert quorum.metadata_version == 1
            assert quorum.metadata_version_held_back_by == (
                f"node {coordinator.node_id} has metadata.version.max=1",
            )

            switch(cluster, old, *plan.nodes)
            assert topics_after_creating(cluster, "c") == set("abc")

            switch(cluster, NEW, *plan.nodes)
            assert topics_after_creating(cluster, "d") == set("abcd")
            wait_until(lambda: metadata_versions(first, second) == {LATEST_VERSION}, "the raise")

            switch(cluster, old, coordinator)
            assert_exits(cluster, coordinator, "supports only version 1: upgrade the node")
            switch(cluster, old, second)
            assert_exits(cluster, second, "not a batch of entries")
            switch(cluster, NEW, coordinator, second)
            assert topics_after_creating(cluster, "e") == set("abcde")
