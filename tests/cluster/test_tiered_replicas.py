"""Replaced, reassigned and repaired replicas of a tiered topic serve the whole log."""

import shutil
from contextlib import closing

import pytest

from millstream import Consumer, Producer
from millstream.record import build_batch
from millstream_server.local_cluster.supervisor import LocalCluster
from tests.cluster.sealed_topic import Topic
from tests.fakes.reading import read
from tests.kafka.clients.confluent import Confluent
from tests.sdks import raw_log
from tests.sealing import SEAL_AT_ONCE
from tests.waiting import wait_until

pytestmark = pytest.mark.full
TIERED = {"remote.storage.enable": "true"}
EVICTING = {**TIERED, "local.retention.bytes": "0"}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    config = {
        **SEAL_AT_ONCE,
        "archive.url": tmp_path_factory.mktemp("archive").as_uri(),
        "archive.upload.ms": 1000,
        "auto.leader.rebalance.enable": "false",
        "offsets.topic.num.partitions": 1,
    }
    folder = tmp_path_factory.mktemp("cluster")
    with LocalCluster.create(folder, metadata=1, coordinators=1, config=config) as cluster:
        cluster.start()
        yield cluster
        cluster.kill_all()


def local_start(topic, node_id):
    paths = [
        path for path in topic.folder(node_id).iterdir() if path.suffix in (".log", ".outline")
    ]
    return min((int(path.name[:20]) for path in paths), default=None)


def wait_until_evicted(topic):
    """Wait until no replica has a record on its disk, and return the log end offset."""
    end, node_ids = topic.end(topic.name), topic.state().replica_ids
    wait_until(lambda: all(local_start(topic, node_id) == end for node_id in node_ids), pause_s=0.1)
    return end


def test_a_replaced_broker_replicates_the_local_part_and_serves_the_whole_log(cluster, tmp_path):
    with (
        closing(Topic(cluster, 3, EVICTING)) as topic,
        Producer(bootstrap_servers=cluster.bootstrap_servers) as plain,
        topic.producer("replaced") as transactional,
    ):
        everything = topic.write(plain, "archived")
        transactional.begin_transaction()
        everything += topic.write(transactional, "aborted")
        transactional.abort_transaction()
        topic.settle("replaced")
        archived_end = wait_until_evicted(topic)
        transactional.begin_transaction()
        everything += topic.write(transactional, "open") + topic.write(plain, "local")

        node = cluster.node_by_id(topic.state().leader_id)
        cluster.kill(node.name)
        shutil.rmtree(node.folder / "data")
        wait_until(lambda: node.node_id not in topic.state().in_sync_replica_ids, pause_s=0.1)
        cluster.restart(node.name)
        wait_until(lambda: node.node_id in topic.state().in_sync_replica_ids, pause_s=0.1)
        topic.move_to(node.node_id)
        assert local_start(topic, node.node_id) == archived_end
        assert "only in the archive" in node.log_path.read_text()
        transactional.commit_transaction()
        topic.settle("replaced")
        wait_until_evicted(topic)

        committed = [value for value in everything if not value.startswith("aborted")]
        assert topic.values() == committed
        kafka = Confluent(cluster.kafka_bootstrap, tmp_path)
        for isolation, values in (("read_committed", committed), ("read_uncommitted", everything)):
            records = kafka.consume(topic.name, len(values), isolation)
            assert [record.value.decode() for record in records] == values


def test_a_reassigned_replica_without_local_records_lets_clients_continue(cluster):
    keys = {"bootstrap_servers": cluster.bootstrap_servers}
    with (
        closing(Topic(cluster, 1, EVICTING)) as topic,
        Producer(**keys) as producer,
        Consumer(auto_offset_reset="none", **keys) as consumer,
    ):
        consumer.assign([topic.place])
        consumer.seek(topic.place, 0)
        values = topic.write(producer, "first")
        assert read(consumer, len(values)) == values
        consumer.pause(topic.place)
        later = topic.write(producer, "second")
        last = raw_log.read(topic.leader_address(), topic.id)[-1]
        wait_until_evicted(topic)
        brokers = {cluster.node(name).node_id for name in ("broker-1", "broker-2")}
        topic.move_to(min(brokers - {topic.state().leader_id}))
        assert topic.values() == values + later

        fields = ("record_count", "base_timestamp_ms", "max_timestamp_ms", "producer_id")
        header = {name: getattr(last, name) for name in (*fields, "base_sequence")}
        raw_log.append(topic.leader_address(), topic.id, [build_batch(last.payload, **header)])
        later += topic.write(producer, "third")
        consumer.resume(topic.place)
        assert read(consumer, len(later)) == later
        assert topic.values() == values + later


def test_a_sole_replica_loses_nothing_if_its_lost_files_are_archived(cluster):
    with closing(Topic(cluster, 1, TIERED)) as topic:
        with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
            values = topic.write(producer, "archived")

        def archived_end():
            [usage] = topic.admin.describe_topic_usage([topic.name], include_partitions=True).topics
            return usage.partitions[0].archive_end_offset

        wait_until(lambda: archived_end() == len(values), pause_s=0.1)
        node = cluster.node_by_id(topic.state().leader_id)
        cluster.kill(node.name)
        for path in topic.folder(node.node_id).glob("*.parquet"):
            path.unlink()
        cluster.restart(node.name)
        wait_until(lambda: topic.state().damaged_replica_ids == (node.node_id,), pause_s=0.1)
        topic.admin.elect_leaders("unclean", {topic.place: node.node_id})
        with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
            values += topic.write(producer, "new")
        wait_until(lambda: archived_end() == len(values), pause_s=0.1)
        assert topic.values() == values
