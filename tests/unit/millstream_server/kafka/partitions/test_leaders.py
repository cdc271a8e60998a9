"""Requests at the wrong node, and across a change of the leader."""

import contextlib
from unittest.mock import patch

import pytest
from kio.schema.errors import ErrorCode
from kio.schema.metadata.v1 import MetadataRequest
from kio.schema.metadata.v13 import request as v13

from millstream import OffsetSpec, TopicPartition
from millstream.testing import Cluster
from millstream_server.broker.state.followers import Followers
from tests.fakes.kafka_batches import Sent, kafka_batch, read_by_kafka
from tests.fakes.kafka_client import KafkaClient
from tests.fakes.kafka_partitions import ask, results

pytestmark = pytest.mark.slow

ONE = kafka_batch([Sent()], producer_id=9, sequence=0)
COORDINATOR = 1


class InRacks(Cluster):
    def _start(self, node_id, roles, more=None):
        return super()._start(node_id, roles, {**(more or {}), "broker.rack": f"rack{node_id}"})


@pytest.fixture
def cluster():
    with InRacks(3) as cluster:
        yield cluster


@pytest.fixture
def at(client, topic):
    """A client for each node."""
    with contextlib.ExitStack() as clients:
        yield {
            node.node_id: clients.enter_context(KafkaClient(f"{node.host}:{node.port}"))
            for node in client.call(MetadataRequest(topics=())).brokers
        }


def test_other_nodes_send_clients_to_the_leader(cluster, at, topic):
    leader = cluster.leader(topic.name)
    follower = max(at.keys() - {leader})
    ask(at[leader], topic.produce(ONE))
    for request in (topic.produce(ONE), topic.fetch(0), topic.list_offsets(-1), topic.epoch_end(0)):
        for node_id in (follower, COORDINATOR):
            assert ask(at[node_id], request).error_code == ErrorCode.not_leader_or_follower
    for request in (topic.produce(ONE), topic.fetch(0)):
        response = at[follower].call(request)
        assert results(response)[0].current_leader.leader_id == leader
        [place] = response.node_endpoints
        assert (place.host, place.port) == at[leader].socket.getpeername()


def test_a_client_with_a_rack_reads_from_the_replica_there(cluster, at, topic):
    leader = cluster.leader(topic.name)
    follower = max(at.keys() - {leader})
    ask(at[leader], topic.produce(ONE))
    request = topic.fetch(0, wait_s=60, rack_id=f"rack{follower}")
    assert ask(at[leader], request).preferred_read_replica == follower
    assert read_by_kafka([ask(at[follower], request).records]) == [(0, Sent())]


def test_a_client_with_a_rack_reads_from_the_leader_what_the_follower_has_deleted(
    cluster, at, topic
):
    leader = cluster.leader(topic.name)
    follower = max(at.keys() - {leader})
    ask(at[leader], topic.produce(ONE))
    with patch.object(Followers, "has_deleted", lambda _, node_id, offset: offset < 1):
        result = ask(at[leader], topic.fetch(0, rack_id=f"rack{follower}"))
        assert read_by_kafka([result.records]) == [(0, Sent())]
        result = ask(at[leader], topic.fetch(1, rack_id=f"rack{follower}"))
        assert result.preferred_read_replica == follower


def test_the_next_leader_knows_repeats_and_where_the_last_epoch_ended(cluster, admin, at, topic):
    first = cluster.leader(topic.name)
    ask(at[first], topic.produce(ONE))
    old = ask(at[first], topic.list_offsets(-1)).leader_epoch
    at[first].send(topic.fetch(1, wait_s=60))
    cluster.stop(first)
    assert results(at[first].receive())[0].error_code == ErrorCode.not_leader_or_follower
    admin.list_offsets({TopicPartition(topic.name, 0): OffsetSpec.latest()})
    client = at[cluster.leader(topic.name)]
    assert ask(client, topic.produce(ONE)).base_offset == 0
    assert ask(client, topic.produce(kafka_batch([Sent()]))).base_offset == 1
    new = ask(client, topic.list_offsets(-1)).leader_epoch
    assert ask(client, topic.list_offsets(-2)).leader_epoch == old < new
    ends = [ask(client, topic.epoch_end(epoch)) for epoch in (old, new, new + 1)]
    assert [(one.leader_epoch, one.end_offset) for one in ends] == [(old, 1), (new, 2), (-1, -1)]
    codes = [ask(client, topic.fetch(0, epoch=one)).error_code.name for one in (old, new, new + 1)]
    assert codes == ["fenced_leader_epoch", "none", "unknown_leader_epoch"]


def test_librdkafkas_first_question_after_a_kill_gets_the_successor(
    cluster, at, topic, monkeypatch
):
    monkeypatch.setattr("millstream_server.kafka.admin.departures._SUCCESSOR_S", 20)
    monkeypatch.setattr("millstream_server.cluster.dead_nodes._PROBE_MS", 20_000)
    named = (v13.MetadataRequestTopic(topic_id=None, name=topic.name),)
    dead = cluster.kill_leader(topic.name)
    request = v13.MetadataRequest(topics=named, include_topic_authorized_operations=False)
    assert ask(at[COORDINATOR], request).leader_id in at.keys() - {dead}
