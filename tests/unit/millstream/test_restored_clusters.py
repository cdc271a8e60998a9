"""Clients that keep running while their cluster is restored from a backup or emptied."""

import shutil

import pytest

from millstream import (
    Admin,
    Consumer,
    NewTopic,
    OffsetOutOfRangeError,
    Producer,
    TopicPartition,
    UnknownPartitionError,
    UnknownTopicError,
)
from millstream.testing import Cluster
from tests.fakes.reading import read
from tests.waiting import wait_until

pytestmark = pytest.mark.slow

ORDERS = TopicPartition("orders", 0)
NEW = [f"new{number}" for number in range(5)]


class Site:
    """One node with a backup that contains the record "saved", which group "g" has committed."""

    def __init__(self, cluster, folder):
        self.cluster = cluster
        self.options = {"bootstrap_servers": cluster.bootstrap_servers}
        self._data, self._backup = folder / "1", folder / "backup"
        self.write("saved")
        with Consumer(group_id="g", auto_offset_reset="earliest", **self.options) as consumer:
            consumer.assign([ORDERS])
            read(consumer, 1)
            consumer.commit()
        cluster.stop(1)
        shutil.copytree(self._data, self._backup)
        cluster.restart(1)

    def replace_data(self, *, empty=False, meanwhile=lambda: None):
        self.cluster.stop(1)
        meanwhile()
        shutil.rmtree(self._data)
        if not empty:
            shutil.copytree(self._backup, self._data)
        self.cluster.restart(1)

    def write(self, *values):
        with Producer(**self.options) as producer:
            producer.send_many("orders", values).result()

    def stored(self, topic="orders"):
        with Consumer(auto_offset_reset="earliest", **self.options) as consumer:
            place = TopicPartition(topic, 0)
            consumer.assign([place])
            return read(consumer, consumer.end_offsets([place])[place])


@pytest.fixture
def site(tmp_path):
    with Cluster(folder=tmp_path) as cluster:
        yield Site(cluster, tmp_path)


def test_producers_from_before_and_after_a_restore_store_every_acknowledged_record(site, caplog):
    with Producer(**site.options) as first, Producer(**site.options) as second:
        first.send_and_wait("orders", "lost")
        site.replace_data()
        second.send_and_wait("orders", "lost")
        site.replace_data()
        site.write("third")
        second.send_and_wait("orders", "second")
        first.send_and_wait("orders", "first")
    assert site.stored() == ["saved", "third", "second", "first"]
    assert "restored from a backup" in caplog.text


@pytest.mark.parametrize("empty", [False, True], ids=["restored", "emptied"])
def test_records_sent_during_the_outage_are_stored_once_even_in_a_lost_topic(site, empty):
    receipts = []
    with Producer(**site.options) as producer:
        for topic in ("orders", "younger"):
            producer.send_and_wait(topic, "lost")

        def send():
            receipts.extend(
                producer.send(name, one) for name in ("orders", "younger") for one in NEW
            )

        site.replace_data(empty=empty, meanwhile=send)
        for receipt in receipts:
            receipt.result(60)
    assert site.stored() == ([] if empty else ["saved"]) + NEW
    assert site.stored("younger") == NEW


def test_a_record_for_a_partition_that_the_backup_lacks_fails_with_the_cause(site):
    receipts = []
    with Admin(**site.options) as admin:
        admin.create_partitions({"orders": 2})
    with Producer(**site.options) as producer:
        wait_until(lambda: producer.partitions_for("orders") == [0, 1])
        site.replace_data(meanwhile=lambda: receipts.append(producer.send("orders", partition=1)))
        with pytest.raises(UnknownPartitionError, match="restored from a backup"):
            receipts[0].result(60)
        assert producer.partitions_for("orders") == [0]
        assert producer.send_and_wait("orders", "next").offset == 1


def test_a_record_for_a_lost_topic_fails_with_the_cause_without_auto_creation(tmp_path):
    receipts = []
    with Cluster(folder=tmp_path, config={"auto.create.topics.enable": False}) as cluster:
        options = {"bootstrap_servers": cluster.bootstrap_servers}
        with Admin(**options) as admin, Producer(**options) as producer:
            admin.create_topics(["orders"])
            producer.send_and_wait("orders", "lost")
            cluster.stop(1)
            receipts.append(producer.send("orders", "waits"))
            shutil.rmtree(tmp_path / "1")
            cluster.restart(1)
            with pytest.raises(UnknownTopicError, match="restored from a backup or emptied"):
                receipts[0].result(60)
            admin.create_topics(["orders"])
            assert producer.send_and_wait("orders", "next").offset == 0


@pytest.mark.parametrize("member", [True, False], ids=["member", "assigned"])
def test_a_consumer_returns_to_the_restored_commit_although_the_epochs_repeat(site, member):
    with Consumer(group_id="g", auto_commit_interval_ms=20, **site.options) as consumer:
        if member:
            consumer.subscribe(["orders"])
        else:
            consumer.assign([ORDERS])
        site.write("lost1", "lost2")
        assert read(consumer, 2) == ["lost1", "lost2"]
        site.replace_data()
        site.write(*NEW)
        assert read(consumer, 5) == NEW


@pytest.mark.parametrize("group_id", ["g", ""], ids=["member", "without a group"])
def test_a_consumer_reads_an_emptied_cluster_from_the_start_despite_latest(site, group_id):
    with Consumer("orders", group_id=group_id, **site.options) as consumer:
        wait_until(lambda: consumer.consume(1, 0.05) or consumer.assignment())
        assert consumer.position(ORDERS) == 1
        site.replace_data(empty=True)
        site.write(*NEW)
        assert read(consumer, 5) == NEW


def test_a_consumer_without_commits_starts_again_or_fails_with_the_cause(site):
    with (
        Consumer("orders", auto_offset_reset="earliest", **site.options) as earliest,
        Consumer(**site.options) as latest,
    ):
        latest.assign([ORDERS])
        assert latest.position(ORDERS) == 1
        site.write("lost")
        assert (read(earliest, 2), read(latest, 1)) == (["saved", "lost"], ["lost"])
        site.replace_data()
        site.write(*NEW)
        assert read(earliest, 6) == ["saved", *NEW]
        with pytest.raises(OffsetOutOfRangeError, match="restored from a backup"):
            read(latest, 1)
        latest.seek(ORDERS, 1)
        assert read(latest, 5) == NEW


def test_an_ordinary_restart_keeps_the_position_of_a_consumer(site, caplog):
    with Consumer("orders", auto_offset_reset="earliest", **site.options) as consumer:
        assert read(consumer, 1) == ["saved"]
        site.cluster.restart(1)
        site.write("next")
        assert read(consumer, 1) == ["next"]
    assert "restored" not in caplog.text


def test_an_admin_client_does_not_share_its_request_session_after_a_restore(site):
    with Admin(**site.options) as old:
        old.create_topics([NewTopic("lost")])
        site.replace_data()
        with Admin(**site.options) as new:
            new.create_topics(["a", "b", "c"])
        old.create_topics(["d"])
        assert [topic.name for topic in old.list_topics()] == ["a", "b", "c", "d", "orders"]
