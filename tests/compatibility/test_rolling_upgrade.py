"""A cluster of the last release is upgraded node by node while clients write and search."""

import os
import shlex
from pathlib import Path

import pytest

from millstream import Admin, Consumer, NewTopic, TopicPartition
from millstream_metadata.metadata_version import LATEST_VERSION
from millstream_server.local_cluster import LocalCluster, NodePlan, ReservedPorts
from millstream_server.local_cluster.plan import plan_cluster, port_count
from millstream_server.local_cluster.supervisor import serve_command
from tests.cluster.released import program, unpack_release
from tests.cluster.rolling_restart import PARTITIONS, TOPIC, Load, lost_records, restart
from tests.compatibility.pushed_topic import PushedTopic
from tests.compatibility.sealed_topic import SEALING_CONFIG, SealedTopic
from tests.compatibility.searched_topic import SearchedTopic
from tests.releases import LAST_RELEASE
from tests.waiting import wait_until

SOURCES = ("client_sdk/python", "services", "metadata_raft", "protos/python")

pytestmark = pytest.mark.full


class Versions:
    """Selects the source tree that the cluster's next process runs."""

    def __init__(self, released: Path) -> None:
        self._upgraded = released / "upgraded"
        self._path = os.pathsep.join(str(released / one) for one in SOURCES)

    def upgrade(self) -> None:
        self._upgraded.touch()

    def command(self, node: NodePlan) -> list[str]:
        """Return a command that selects the version at each start, since a cluster asks only
        once."""
        new = serve_command(node)
        # The release does not start if it is given an unknown setting.
        old = ["/usr/bin/env", f"PYTHONPATH={self._path}", *new[: new.index("-X")]]
        upgraded = shlex.join(["test", "-e", str(self._upgraded)])
        return ["/bin/sh", "-c", f"{upgraded} && exec {shlex.join(new)}; exec {shlex.join(old)}"]

    def count_released(self, cluster: LocalCluster) -> int:
        """Count the nodes that run the release. Every node reports the installed version, so the
        reported version does not identify them."""
        commands = [Path(f"/proc/{cluster.pid(one.name)}/cmdline") for one in cluster.plan.nodes]
        return sum("-X" not in command.read_text().split("\0") for command in commands)


def test_no_write_is_lost_or_refused(tmp_path: Path) -> None:
    release = unpack_release(tmp_path, LAST_RELEASE)
    versions = Versions(release)
    with ReservedPorts() as ports:
        plan = plan_cluster(
            tmp_path / "cluster", ports.take_all([0] * port_count(3, 3, 2)), cluster_id="upgraded"
        )
        with LocalCluster(plan, command=versions.command) as cluster:
            cluster.start()
            servers = cluster.bootstrap_servers
            with Admin(bootstrap_servers=servers) as admin:
                admin.create_topics([NewTopic(name, PARTITIONS) for name in (TOPIC, "old-sdk")])
            starts = {TopicPartition(TOPIC, number): 0 for number in range(PARTITIONS)}
            assert versions.count_released(cluster) == len(plan.nodes)
            searched, pushed = SearchedTopic(cluster), PushedTopic(cluster)
            load = Load(servers, 100)
            load.start()
            versions.upgrade()
            try:
                with program(release, servers, "old-sdk") as found:
                    for node in plan.nodes:
                        restart(cluster, node, keep_disk=True)
                        if node.role == "broker":
                            searched.check()
                            pushed.check()
            finally:
                load.stop()
            assert found["acknowledged"] > 0
            assert not found["failed"]
            assert found["unread"] == 0
            assert versions.count_released(cluster) == 0
            assert load.failures == []
            assert len(load.acknowledged) > 100
            assert lost_records(servers, load, starts) == 0
            with Consumer(bootstrap_servers=servers) as consumer:
                assert sum(consumer.end_offsets(list(starts)).values()) == len(load.acknowledged)
            with Admin(bootstrap_servers=servers) as admin:
                wait_until(
                    lambda: admin.describe_quorum().metadata_version == LATEST_VERSION, "the raise"
                )
                assert admin.preview_retention().pending == ()
            searched.check()


def test_replicas_agree_on_a_topic_that_is_sealed_during_the_upgrade(tmp_path: Path) -> None:
    versions = Versions(unpack_release(tmp_path, LAST_RELEASE))
    with ReservedPorts() as ports:
        plan = plan_cluster(
            tmp_path / "cluster",
            ports.take_all([0] * port_count(3, 3, 2)),
            cluster_id="upgraded",
            config=SEALING_CONFIG,
        )
        with LocalCluster(plan, command=versions.command) as cluster:
            cluster.start()
            assert versions.count_released(cluster) == len(plan.nodes)
            topic = SealedTopic(cluster)
            load = Load(cluster.bootstrap_servers, 50, topic.name, topic.partition_count)
            load.start()
            try:
                topic.wait_for_new_segments()
                versions.upgrade()
                for node in plan.nodes:
                    restart(cluster, node, keep_disk=True)
                    if node.role == "broker":
                        topic.wait_for_new_segments()
                assert versions.count_released(cluster) == 0
                with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
                    wait_until(
                        lambda: admin.describe_quorum().metadata_version == LATEST_VERSION,
                        "the raise",
                    )
                topic.wait_for_copies()
            finally:
                load.stop()
            assert load.failures == []
            first, *others = [topic.read_from(node) for node in plan.with_role("broker")]
            assert sorted(int(record.value.split()[0]) for record in first) == sorted(
                load.acknowledged
            )
            assert others == [first, first]
            topic.check_rejected_copies()
