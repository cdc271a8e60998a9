"""Every well-formed request receives a response, and never causes an internal error."""

from random import Random

import pytest

from millstream import Admin
from millstream.testing import Cluster
from tests.fakes.kafka_client import KafkaClient
from tests.fakes.kafka_groups import KafkaGroup
from tests.fakes.kafka_messages import RandomMessages
from tests.kafka.schemas import NEWEST_VERSIONS, versions

pytestmark = pytest.mark.slow

_EACH = 60
_NAMES = ("", "1", "logs", "logs", "größe", "long" * 100, "__consumer_offsets")
_WORDS = (*_NAMES, "__transaction_state", "Ongoing", "cleanup.policy", "compact", "flush.ms")


@pytest.mark.sampled
@pytest.mark.parametrize("name", NEWEST_VERSIONS)
def test_no_handler_fails(name):
    requests = [request for request, _ in versions(name).values()]
    with Cluster() as cluster, KafkaGroup(cluster.kafka_bootstrap, "logs") as group:
        with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
            [topic] = admin.create_topics(["logs"])
        group.find()
        assert not group.commit(0)
        ids = (bytes(16), bytes(range(16)), topic.topic_id)
        messages = RandomMessages(Random(name), _WORDS, ids)
        for number in range(_EACH):
            request, _ = messages.make(requests[number % len(requests)])
            if getattr(request, "acks", 1):  # with acks=0 there is no response
                with KafkaClient(cluster.kafka_bootstrap) as client:
                    assert "unknown_server_error" not in repr(client.call(request)), request
