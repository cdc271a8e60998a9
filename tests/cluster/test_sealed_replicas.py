"""Replicas catch up from sealed segments, are repaired from them, and then take over."""

from contextlib import closing

import pytest

from millstream import Consumer, LogTruncatedError, Producer
from millstream.record import build_batch
from millstream_server.local_cluster.supervisor import LocalCluster
from tests.cluster.sealed_topic import Topic
from tests.fakes.reading import read
from tests.kafka.clients.confluent import Confluent
from tests.sdks import raw_log
from tests.sealing import SEAL_AT_ONCE
from tests.waiting import wait_until

pytestmark = pytest.mark.slow
CONFIG = {
    **SEAL_AT_ONCE,
    "log.scrub.interval.ms": 1000,
    "auto.leader.rebalance.enable": "false",
    "offsets.topic.num.partitions": 1,
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    folder = tmp_path_factory.mktemp("cluster")
    with LocalCluster.create(folder, metadata=1, coordinators=1, config=CONFIG) as cluster:
        cluster.start()
        yield cluster
        cluster.kill_all()


@pytest.mark.full
def test_a_follower_that_was_down_during_transactions_catches_up_and_leads(cluster, tmp_path):
    with (
        closing(Topic(cluster, 3)) as topic,
        Producer(bootstrap_servers=cluster.bootstrap_servers) as plain,
        topic.producer("committing") as committing,
        topic.producer("aborting") as aborting,
    ):
        follower = cluster.node_by_id(topic.state().replica_ids[-1])
        committing.begin_transaction()
        aborting.begin_transaction()
        everything = topic.write(committing, "committed") + topic.write(aborting, "aborted")
        # The follower's log will end inside a batch that the leader has merged.
        everything += topic.write(plain, "before")
        cluster.kill(follower.name)
        everything += topic.write(plain, "after") + topic.write(committing, "committed later")
        committing.commit_transaction()
        aborting.abort_transaction()
        topic.settle("committing")
        topic.settle("aborting")
        topic.seal()

        cluster.restart(follower.name)
        wait_until(lambda: follower.node_id in topic.state().in_sync_replica_ids, pause_s=0.1)
        topic.move_to(follower.node_id)
        topic.seal()
        lines = follower.log_path.read_text().splitlines()
        assert not [line for line in lines if topic.name in line and "log truncated" in line]
        committed = [value for value in everything if not value.startswith("aborted")]
        assert topic.values() == committed
        kafka = Confluent(cluster.kafka_bootstrap, tmp_path)
        for isolation, values in (("read_committed", committed), ("read_uncommitted", everything)):
            records = kafka.consume(topic.name, len(values), isolation)
            assert [record.value.decode() for record in records] == values


@pytest.mark.full
def test_a_new_replica_detects_retries_and_lets_clients_continue(cluster):
    keys = {"bootstrap_servers": cluster.bootstrap_servers}
    with (
        closing(Topic(cluster, 1)) as topic,
        Producer(**keys) as producer,
        Consumer(auto_offset_reset="earliest", **keys) as consumer,
    ):
        consumer.assign([topic.place])
        values = topic.write(producer, "first")
        assert read(consumer, len(values)) == values
        consumer.pause(topic.place)
        later = topic.write(producer, "second")
        sent = raw_log.read(topic.leader_address(), topic.id)
        topic.seal()
        brokers = {cluster.node(name).node_id for name in ("broker-1", "broker-2")}
        topic.move_to(min(brokers - {topic.state().leader_id}))
        topic.seal()

        fields = ("record_count", "base_timestamp_ms", "max_timestamp_ms", "producer_id")
        for batch in sent[-5:]:
            header = {name: getattr(batch, name) for name in (*fields, "base_sequence")}
            raw_log.append(topic.leader_address(), topic.id, [build_batch(batch.payload, **header)])
        later += topic.write(producer, "third")
        consumer.resume(topic.place)
        assert read(consumer, len(later)) == later
        assert topic.values() == values + later


def test_a_corrupt_parquet_file_is_repaired_from_another_replica(cluster):
    with (
        closing(Topic(cluster, 3)) as topic,
        Producer(bootstrap_servers=cluster.bootstrap_servers) as producer,
    ):
        values = topic.write(producer, "value")
        topic.seal()
        node_id = topic.state().leader_id
        folder = topic.folder(node_id)
        topic.corrupt(node_id)
        assert topic.values() == values
        wait_until(lambda: any(folder.parent.glob(f"{folder.name}*.damaged")), pause_s=0.1)
        wait_until(lambda: node_id in topic.state().in_sync_replica_ids, pause_s=0.1)
        topic.move_to(node_id)
        assert topic.values() == values


@pytest.mark.full
def test_a_corrupt_sole_replica_leads_after_a_truncation_that_consumers_detect(cluster):
    keys = {"bootstrap_servers": cluster.bootstrap_servers}
    with (
        closing(Topic(cluster, 1)) as topic,
        Consumer(auto_offset_reset="none", **keys) as consumer,
    ):
        with Producer(**keys) as producer:
            lost = topic.write(producer, "lost")
        topic.seal()
        consumer.assign([topic.place])
        consumer.seek(topic.place, 0)
        assert read(consumer, len(lost)) == lost
        consumer.pause(topic.place)
        node_id = topic.state().leader_id
        topic.corrupt(node_id)
        wait_until(lambda: topic.state().damaged_replica_ids == (node_id,), pause_s=0.1)
        topic.admin.elect_leaders("unclean", {topic.place: node_id})
        with Producer(**keys) as producer:
            values = topic.write(producer, "new")
        topic.seal()
        assert topic.values() == values
        consumer.resume(topic.place)
        with pytest.raises(LogTruncatedError):
            read(consumer, 1)


@pytest.mark.full
def test_a_sole_replica_loses_nothing_if_its_files_are_restored(cluster, tmp_path):
    with closing(Topic(cluster, 1)) as topic:
        with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
            values = topic.write(producer, "value")
        topic.seal()
        node = cluster.node_by_id(topic.state().leader_id)
        folder = topic.folder(node.node_id)
        cluster.kill(node.name)
        moved = [path.rename(tmp_path / path.name) for path in folder.glob("*.parquet")]
        cluster.restart(node.name)
        wait_until(lambda: topic.state().damaged_replica_ids == (node.node_id,), pause_s=0.1)
        lines = node.log_path.read_text().splitlines()
        assert [line for line in lines if topic.name in line and "log is offline" in line]
        for path in moved:
            path.rename(folder / path.name)
        topic.admin.elect_leaders("unclean", {topic.place: node.node_id})
        assert topic.values() == values
        wait_until(lambda: not topic.state().recovering, pause_s=0.1)
