"""Three hosts with two brokers each lose one host. A host here is the brokers of one rack."""

from pathlib import Path

import pytest

from millstream import Admin, NewTopic, Producer, TopicPartition
from millstream_server.cli.main import main
from millstream_server.local_cluster.supervisor import LocalCluster
from millstream_server.node.config.sources import load_config
from tests.cluster.manual import ROOT, examples
from tests.cluster.replicated import TOPIC, Writer, check_nothing_lost
from tests.waiting import wait_until

# Node 1 is the metadata node.
HOSTS = {2: "host-1", 3: "host-1", 4: "host-2", 5: "host-2", 6: "host-3", 7: "host-3"}
LOST = (2, 3)


def is_spread(admin: Admin) -> bool:
    return all(
        sorted(HOSTS[one] for one in partition.replica_ids) == ["host-1", "host-2", "host-3"]
        for topic in admin.list_topics(include_internal=True)
        for partition in topic.partitions
    )


@pytest.mark.full
def test_writes_continue_and_new_partitions_stay_spread_while_a_host_is_down(
    tmp_path: Path,
) -> None:
    cluster = LocalCluster.create(
        tmp_path,
        metadata=1,
        brokers=len(HOSTS),
        coordinators=1,
        config={"broker.session.timeout.ms": "20000", "offsets.topic.num.partitions": 4},
        node_configs={node_id: {"broker.rack": host} for node_id, host in HOSTS.items()},
    )
    with cluster:
        cluster.start()
        servers = cluster.bootstrap_servers
        with Admin(bootstrap_servers=servers, default_api_timeout_ms=90_000) as admin:
            admin.create_topics([NewTopic(TOPIC, 6)])
            assert is_spread(admin)

            admin.alter_partition_reassignments({TopicPartition(TOPIC, 0): [2, 3, 4]})
            wait_until(lambda: "over racks (logs:0)" in str(admin.describe_health()), "a warning")
            assert main(["partition", "reassign", "--balance", "-b", servers, "--timeout=90"]) == 0
            wait_until(lambda: is_spread(admin), "the repair")
            wait_until(lambda: admin.describe_health().status == "OK", "health")

            with Writer(cluster, pause_s=0.02) as writer:
                writer.wait_for_more(100)
                for node_id in LOST:
                    cluster.kill(cluster.node_by_id(node_id).name)
                wait_until(
                    lambda: all(
                        one.node.fenced
                        for one in admin.describe_brokers()
                        if one.node.node_id in LOST
                    ),
                    "the brokers of the host are fenced",
                )
                writer.wait_for_more(100)
            check_nothing_lost(cluster, writer)

            admin.create_topics([NewTopic("during", 3)])
            admin.create_partitions({TOPIC: 8})
            admin.reset_group_offsets("readers", {TopicPartition(TOPIC, 0): 0})
            with Producer(bootstrap_servers=servers) as producer:
                producer.send_and_wait("during", b"line")
            assert len(admin.list_topics(include_internal=True)) == 3
            assert is_spread(admin)

            for node_id in LOST:
                cluster.restart(cluster.node_by_id(node_id).name)
            wait_until(lambda: admin.describe_health().status == "OK", "the host has caught up")
            assert is_spread(admin)


def test_the_settings_of_a_second_broker_in_the_manual_are_valid(tmp_path: Path) -> None:
    (example,) = examples(ROOT / "docs/operating/sizing.md")
    path = tmp_path / str(example.output)
    path.write_text(example.code)
    config = load_config(str(path), {}, {}).config
    assert (config.node_id, config.rack) == (4, "host-1")
