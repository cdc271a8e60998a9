"""A request that is rejected for a limit or an invalid name creates no topic."""

import grpc
import pytest

from millstream import Admin, InvalidRequestError, QueueConsumer
from millstream.record import queue_limits
from millstream.testing import Cluster
from millstream.v1 import metadata_service_pb2 as metadata_pb
from millstream.v1 import queue_service_pb2 as pb
from tests.security.secured import Client, error_from
from tests.waiting import wait_until


@pytest.fixture(scope="module")
def address():
    with Cluster() as cluster:
        yield cluster.bootstrap_servers


def new_topics(address):
    with Admin(bootstrap_servers=address) as admin:
        return [topic.name for topic in admin.list_topics() if topic.name.startswith("new")]


def test_a_worker_with_too_many_topics_creates_none(address, monkeypatch):
    monkeypatch.setattr(queue_limits, "WORKER_TOPICS_MAX", 2)
    with (
        pytest.raises(InvalidRequestError, match="3 topics exceed the limit of 2"),
        QueueConsumer(["new1", "new2", "new3"], group="g", bootstrap_servers=address) as worker,
    ):
        worker.receive(1, timeout=0)
    assert not new_topics(address)


def test_topics_that_stay_missing_do_not_count_for_the_limit_of_a_worker(monkeypatch):
    monkeypatch.setattr(queue_limits, "WORKER_TOPICS_MAX", 2)
    with Cluster(config={"auto.create.topics.enable": False}) as cluster:
        address = cluster.bootstrap_servers
        with Admin(bootstrap_servers=address) as admin:
            admin.create_topics(["new1"])
        with QueueConsumer(["new1", "new2", "new3"], group="g", bootstrap_servers=address) as queue:
            wait_until(lambda: queue.receive(timeout=0) or "new1.failed" in new_topics(address))
            assert sorted(new_topics(address)) == ["new1", "new1.failed"]


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"member_id": "w" * 256}, "member_id is 256 bytes"),
        ({"topics": ["new", "x" * 250]}, "249"),
        ({"partitions": [{"topic": "new"}]}, "either topics or partitions"),
    ],
)
def test_an_invalid_receive_call_creates_no_topic(address, fields, message):
    request = pb.ReceiveRequest(**{"group_id": "g", "member_id": "w", "topics": ["new"], **fields})
    with grpc.insecure_channel(address) as channel:
        assert message in error_from(lambda: Client(channel).queues.Receive(request)).message
    assert not new_topics(address)


def test_a_description_with_an_invalid_name_creates_no_topic(address):
    request = metadata_pb.DescribeTopicsRequest(names=["new", "x" * 250], create_missing=True)
    with grpc.insecure_channel(address) as channel:
        assert "249" in error_from(lambda: Client(channel).metadata.DescribeTopics(request)).message
    assert not new_topics(address)
