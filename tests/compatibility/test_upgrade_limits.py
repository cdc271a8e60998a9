"""A rolling upgrade from an older release than the last one is refused without harm, and a cluster
whose metadata version is held can return to the last release."""

from functools import partial

import pytest

from millstream import Admin, NewTopic, Producer, TopicPartition
from millstream_metadata.metadata_version import LATEST_VERSION, OLDEST_VERSION
from millstream_server.local_cluster import LocalCluster, ReservedPorts
from millstream_server.local_cluster.plan import plan_cluster, port_count
from tests.cluster import released
from tests.cluster.embedded_node import EmbeddedNode
from tests.cluster.replicated import TOPIC, Writer, check_nothing_lost, wait_in_sync
from tests.compatibility.release import RELEASE_NAMES, stored_by, unpack
from tests.compatibility.stored import check_topic
from tests.compatibility.stored_archive import archive_settings
from tests.releases import LAST_RELEASE, RELEASES
from tests.suites import cases
from tests.waiting import wait_until


def stored_files(node):
    files = [path for path in (node.folder / "data").rglob("*") if path.is_file()]
    assert files
    return {path: path.read_bytes() for path in files}


def start_until_exit(cluster, node):
    """Start a node that must exit, and return its new log lines."""
    known = len(node.log_path.read_text())
    cluster.restart(node.name)
    wait_until(lambda: not cluster.is_running(node.name), f"the exit of {node.name}")
    return node.log_path.read_text()[known:]


@pytest.mark.full
def test_a_cluster_of_0_6_0_is_upgraded_only_after_a_full_stop(tmp_path):
    old = released.unpack_release(tmp_path, RELEASES["0.6.0"])
    with ReservedPorts() as ports:
        numbers = ports.take_all([0] * port_count(3, 3, 1))
        plan = plan_cluster(tmp_path / "cluster", numbers, cluster_id="old", coordinators=1)
        voter, broker = plan.with_role("metadata")[0], plan.with_role("broker")[0]
        prepare = partial(released.format_with, old)
        with LocalCluster(plan, command=released.command, prepare=prepare) as cluster:
            cluster.start()
            with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
                admin.create_topics([NewTopic(TOPIC, 6, 3)])
            with Writer(cluster) as writer:
                for node in (voter, broker):
                    writer.wait_for_more(100)
                    cluster.kill(node.name)
                    before = stored_files(node)
                    released.run_version(node)
                    assert "upgrade all nodes to 0.7.0" in start_until_exit(cluster, node)
                    assert stored_files(node) == before
                    released.run_version(node, old)
                    cluster.restart(node.name)
                    cluster.wait_ready()
                    wait_in_sync(cluster)

            # With another voter down, there is no leader to ask.
            for node in plan.with_role("metadata")[:2]:
                cluster.kill(node.name)
            released.run_version(voter)
            assert "upgrade all nodes to 0.7.0" in start_until_exit(cluster, voter)
            released.run_version(voter, old)

            for node in plan.nodes:
                if cluster.is_running(node.name):
                    cluster.kill(node.name)
            upgraded = [node for node in plan.nodes if node not in (voter, broker)]
            for node in upgraded:
                released.run_version(node)
                cluster.restart(node.name)
            with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
                wait_until(lambda: admin.describe_quorum().metadata_version == OLDEST_VERSION)
                assert "upgrade" in start_until_exit(cluster, broker)
                cluster.restart(voter.name)
                wait_until(lambda: "upgrade the node" in voter.log_path.read_text(), "a rejection")
                cluster.kill(voter.name)
                for node in (voter, broker):
                    released.run_version(node)
                    cluster.restart(node.name)
                cluster.wait_ready()
                wait_until(lambda: admin.describe_quorum().metadata_version == LATEST_VERSION)
            wait_in_sync(cluster)
            check_nothing_lost(cluster, writer)


def test_the_only_voter_stops_while_a_broker_of_0_6_0_runs(tmp_path):
    old = released.unpack_release(tmp_path, RELEASES["0.6.0"])
    with ReservedPorts() as ports:
        numbers = ports.take_all([0] * port_count(1, 1, 1))
        shape = {"metadata": 1, "brokers": 1, "coordinators": 1}
        plan = plan_cluster(tmp_path / "cluster", numbers, cluster_id="old", **shape)
        (voter,) = plan.with_role("metadata")
        prepare = partial(released.format_with, old)
        with LocalCluster(plan, command=released.command, prepare=prepare) as cluster:
            cluster.start()
            cluster.kill(voter.name)
            released.run_version(voter)
            assert "upgrade all nodes to 0.7.0" in start_until_exit(cluster, voter)
            released.run_version(voter, old)
            cluster.restart(voter.name)
            cluster.wait_ready()
            with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
                assert admin.describe_quorum().metadata_version == 16


@pytest.mark.parametrize("name", cases(RELEASE_NAMES, default=RELEASE_NAMES[-1:]))
def test_the_last_release_opens_a_folder_whose_version_was_held(name, tmp_path):
    folder = tmp_path / "node"
    unpack(name, folder)
    settings = {"log_retention_ms": -1, **archive_settings(folder)}
    node = EmbeddedNode(folder, metadata_version_max=OLDEST_VERSION, **settings)
    try:
        node.start()
        with Admin(bootstrap_servers=node.address) as admin:
            admin.create_topics([NewTopic("held", 1, configs={"segment.bytes": "1024"})])
            held = TopicPartition("held", 0)
            admin.alter_group_offsets("held", {held: 0})
            with Producer(bootstrap_servers=node.address) as producer:
                sent = producer.send_and_wait("held", b"value", key=b"key")
            # Only a later commit has a lifetime.
            admin.alter_group_offsets("held", {held: 1})
        node.stop()

        last = released.python(released.unpack_release(tmp_path, LAST_RELEASE))
        node = EmbeddedNode(folder, program=[*last, "-m", "millstream_server.cli"], **settings)
        node.start()
        for topic, rows in stored_by(name)["topics"].items():
            check_topic(node.address, topic, rows)
        with Producer(bootstrap_servers=node.address) as producer:
            again = producer.send_and_wait("held", b"value", key=b"key")
        assert (again.partition, again.offset) == (sent.partition, sent.offset + 1)
        with Admin(bootstrap_servers=node.address) as admin:
            assert admin.describe_configs(["held"])["held"]["segment.bytes"].value == "1024"
            assert admin.list_group_offsets("held")[held].offset == 1
    finally:
        node.stop()
