"""A consumer warns when it skips records or will read them again, and repairs its commits."""

import pytest

from millstream import Admin, Consumer, Producer, TopicPartition
from millstream.testing import Cluster
from tests.fakes.reading import read
from tests.waiting import wait_until

JOBS = TopicPartition("jobs", 0)


@pytest.fixture
def cluster():
    with Cluster() as made:
        with Producer(bootstrap_servers=made.bootstrap_servers) as producer:
            producer.send_many("jobs", ["a", "b", "c"]).result()
        yield made


def member(cluster, **options):
    options = {"auto_offset_reset": "earliest", **options}
    return Consumer("jobs", bootstrap_servers=cluster.bootstrap_servers, group_id="g", **options)


def test_an_exceeded_poll_interval_is_logged_and_named_in_the_history(cluster, caplog):
    with (
        member(cluster, max_poll_interval_ms=1_000) as consumer,
        Admin(bootstrap_servers=cluster.bootstrap_servers) as admin,
    ):
        read(consumer, 1)
        wait_until(lambda: "max.poll.interval.ms" in caplog.text)
        assert "lost jobs-0 in group 'g'" in caplog.text
        wait_until(lambda: "max.poll.interval.ms" in str(admin.describe_groups(["g"])[0].history))


def test_skipping_deleted_records_is_logged(cluster, caplog):
    with member(cluster) as consumer:
        read(consumer, 1)
        consumer.commit()
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.delete_records({JOBS: 2})
    with member(cluster) as consumer:
        assert read(consumer, 1) == ["c"]
    assert "jobs-0: the records at the offsets 1 to 1 were deleted" in caplog.text


def test_auto_commit_replaces_a_committed_offset_beyond_the_log(cluster):
    confluent_kafka = pytest.importorskip("confluent_kafka")
    tool = confluent_kafka.Consumer({"bootstrap.servers": cluster.kafka_bootstrap, "group.id": "g"})
    tool.commit(offsets=[confluent_kafka.TopicPartition("jobs", 0, 1000)], asynchronous=False)
    tool.close()
    with member(cluster) as consumer:
        assert read(consumer, 3) == ["a", "b", "c"]
        assert consumer.poll(0) is None
    with Consumer(bootstrap_servers=cluster.bootstrap_servers, group_id="g") as consumer:
        assert consumer.committed(JOBS) == 3
