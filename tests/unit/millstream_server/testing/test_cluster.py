"""``millstream.testing`` as the tests of an application use it."""

import socket
import time
from datetime import timedelta
from pathlib import Path

import pytest

from millstream import Admin, Consumer, NewTopic, Producer, TopicPartition
from millstream.testing import Cluster
from millstream_server.runtime.network.addresses import split_address

pytestmark = pytest.mark.slow

pytest_plugins = ["pytester"]
P0 = TopicPartition("logs", 0)


def test_a_cluster_of_one_serves_producers_groups_and_admin_clients() -> None:
    with Cluster(config={"num.partitions": 2}) as cluster:
        with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
            for number in range(10):
                producer.send("logs", b"%d" % number)
        options = {"bootstrap_servers": cluster.bootstrap_servers, "auto_offset_reset": "earliest"}
        with Consumer("logs", group_id="readers", **options) as consumer:
            assert len({consumer.getone().value for _ in range(10)}) == 10
            consumer.commit()
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            assert len(admin.describe_topics(["logs"])[0].partitions) == 2
            assert sum(one.offset for one in admin.list_group_offsets("readers").values()) == 10


def test_a_killed_leader_loses_nothing_and_comes_back() -> None:
    with (
        Cluster(brokers=3) as cluster,
        Producer(bootstrap_servers=cluster.bootstrap_servers) as producer,
    ):
        producer.send_and_wait("logs", b"1")
        killed = cluster.kill_leader("logs", 0)
        assert producer.send_and_wait("logs", b"2").offset == 1
        assert cluster.leader("logs") not in (killed, None)
        cluster.restart(killed)
        for node_id in {2, 3, 4} - {killed}:
            cluster.stop(node_id)
            cluster.restart(node_id)
        options = {"bootstrap_servers": cluster.bootstrap_servers, "auto_offset_reset": "earliest"}
        with Consumer("logs", **options) as consumer:
            assert [consumer.getone().value for _ in range(2)] == [b"1", b"2"]


@pytest.mark.parametrize("take_down", [Cluster.kill, Cluster.stop])
def test_the_ports_of_a_node_that_is_down_stay_reserved_and_refuse_connections(take_down) -> None:
    with Cluster() as cluster:
        addresses = [
            split_address(cluster.bootstrap_servers),
            split_address(cluster.kafka_bootstrap),
        ]
        take_down(cluster, 1)
        for address in addresses:
            with socket.socket() as other, pytest.raises(OSError, match="already in use"):
                other.bind(address)
            with pytest.raises(ConnectionRefusedError):
                socket.create_connection(address)
        cluster.restart(1)
        for address in addresses:
            socket.create_connection(address).close()


def test_a_folder_keeps_the_data(tmp_path: Path) -> None:
    for number in range(2):
        with (
            Cluster(folder=tmp_path) as cluster,
            Producer(bootstrap_servers=cluster.bootstrap_servers) as producer,
        ):
            assert producer.send_and_wait("logs", b"x").offset == number


def test_old_records_go_when_time_is_moved() -> None:
    with Cluster() as cluster, Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic("logs", 1, configs={"retention.ms": "3600000"})])
        with (
            Producer(bootstrap_servers=cluster.bootstrap_servers) as producer,
            Consumer(bootstrap_servers=cluster.bootstrap_servers) as consumer,
        ):
            producer.send_and_wait("logs", b"x")
            cluster.advance(timedelta(minutes=30))
            time.sleep(0.3)
            assert consumer.beginning_offsets([P0])[P0] == 0
            cluster.advance(3_600)
            end = time.monotonic() + 20
            while consumer.beginning_offsets([P0])[P0] == 0 and time.monotonic() < end:
                time.sleep(0.05)
            assert consumer.beginning_offsets([P0])[P0] == 1
        with pytest.raises(ValueError, match="forward"):
            cluster.advance(-1)


def test_pytest_has_a_fixture(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(
        """
        import pytest
        from millstream import Producer

        @pytest.mark.millstream(brokers=2, config={"num.partitions": 3})
        def test_it(millstream_cluster):
            with Producer(bootstrap_servers=millstream_cluster.bootstrap_servers) as producer:
                assert producer.partitions_for("logs") == [0, 1, 2]
        """
    )
    pytester.runpytest_subprocess("--strict-markers", "-p", "no:cacheprovider").assert_outcomes(
        passed=1
    )
