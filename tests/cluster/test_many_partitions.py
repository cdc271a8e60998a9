"""Clusters with many more partitions than file descriptors, or than streams on a connection."""

import resource
from pathlib import Path

import pytest

from millstream import Admin, Consumer, NewTopic, Producer
from millstream_server.local_cluster import LocalCluster, NodePlan, plan_cluster
from millstream_server.local_cluster.plan import port_count
from millstream_server.local_cluster.supervisor import serve_command
from millstream_server.runtime.network.ports import ReservedPorts
from tests.cluster.scraping import values

pytestmark = pytest.mark.full

PARTITIONS = 600
DESCRIPTORS = 200
SHARDS = 1_000


def write_everywhere(address: str, count: int) -> None:
    """One acknowledged record in every partition."""
    with Producer(bootstrap_servers=address, linger_ms=0) as producer:
        receipts = [producer.send("many", b"value", partition=number) for number in range(count)]
        for receipt in receipts:
            receipt.result(60)


def test_partitions_outnumber_the_descriptors_of_every_broker(tmp_path: Path) -> None:
    def limited(node: NodePlan) -> list[str]:
        shell = f'ulimit -Sn {DESCRIPTORS // 2}; ulimit -Hn {DESCRIPTORS}; exec "$@"'
        return ["/bin/sh", "-c", shell, "sh", *serve_command(node)]

    ports = ReservedPorts()
    plan = plan_cluster(
        tmp_path, ports.take_all([0] * port_count(3, 3, 1)), cluster_id="few", coordinators=1
    )
    with LocalCluster(plan, command=limited, ports=ports) as cluster:
        cluster.start()
        brokers = plan.with_role("broker")
        pids = [cluster.pid(node.name) or 0 for node in brokers]
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            admin.create_topics([NewTopic("many", PARTITIONS)])
            for _ in range(2):
                write_everywhere(cluster.bootstrap_servers, PARTITIONS)
            [topic] = admin.describe_topics(["many"])
        assert None not in [partition.leader_id for partition in topic.partitions]
        for pid, node in zip(pids, brokers, strict=True):
            assert resource.prlimit(pid, resource.RLIMIT_NOFILE) == (DESCRIPTORS, DESCRIPTORS)
            assert values(node.admin_port, "millstream_log_dir_offline") == [0]


def test_groups_work_with_as_many_shards_as_streams_on_a_connection(tmp_path: Path) -> None:
    config = {"offsets.topic.num.partitions": SHARDS}
    with LocalCluster.create(
        tmp_path, metadata=1, brokers=1, coordinators=1, config=config
    ) as cluster:
        cluster.start()
        address = cluster.bootstrap_servers
        with Admin(bootstrap_servers=address) as admin:
            admin.create_topics([NewTopic("many", 1)])
        write_everywhere(address, 1)
        for group in range(8):
            with Consumer(
                "many",
                bootstrap_servers=address,
                group_id=f"group-{group}",
                auto_offset_reset="earliest",
                default_api_timeout_ms=60_000,
            ) as consumer:
                records = next(iter(consumer))
                assert records.value == b"value"
                consumer.commit()
