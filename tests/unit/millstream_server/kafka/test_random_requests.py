"""Requests that are well formed but make no sense get an answer, from every handler."""

from random import Random

import pytest
from structlog.testing import capture_logs

from millstream import Admin
from millstream.testing import Cluster
from millstream_server.kafka.partitions import leaders
from tests.check.kafka_messages.schemas import NEWEST_VERSIONS, versions
from tests.fakes.kafka_client import KafkaClient
from tests.fakes.kafka_messages import RandomMessages

_EACH = 100


@pytest.mark.parametrize("name", NEWEST_VERSIONS)
def test_no_handler_fails(name, monkeypatch):
    monkeypatch.setattr(leaders, "_TAKE_OVER_S", 0)
    random, closed = Random(1), 0
    requests = [request for request, _ in versions(name).values()]
    with Cluster() as cluster, capture_logs() as lines:
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            [topic] = admin.create_topics(["logs"])
        words = ("", "1", "logs", "logs", "new", "größe", "__consumer_offsets", "retention.ms")
        messages = RandomMessages(random, words, (bytes(16), bytes(range(16)), topic.topic_id))
        for _ in range(_EACH):
            request, _ = messages.make(random.choice(requests))
            with KafkaClient(cluster.kafka_bootstrap) as client:
                client.send(request)
                try:
                    if getattr(request, "acks", 1):
                        client.receive()
                except ConnectionError:
                    closed += 1
    assert [line for line in lines if line["log_level"] == "error"] == []
    assert not closed
