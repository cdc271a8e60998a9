"""DescribeTransactions, ListTransactions and WriteTxnMarkers."""

import pytest
from kio.schema.errors import ErrorCode

from millstream_protocol.errors import ServiceError
from millstream_server.kafka.transactions.descriptions import owners_listed_by
from tests.fakes.coordinator_node import CoordinatorCluster
from tests.fakes.kafka_transactions import HOUR
from tests.waiting import wait_until


def test_every_node_describes_an_open_transaction(client, at_broker):
    client.add(("logs", 1), ("logs", 0))
    client.add_group("readers")
    found = client.describe()
    assert found == at_broker.describe()
    assert (found.transaction_state, found.transaction_timeout) == ("Ongoing", HOUR)
    assert (found.producer_id, found.producer_epoch) == client.producer
    offsets, logs = found.topics
    assert (offsets.topic, logs.topic, logs.partitions) == ("__consumer_offsets", "logs", (0, 1))


def test_only_the_coordinator_lists_an_id_and_applies_the_filters(client, at_broker):
    client.add(("logs", 0))
    assert at_broker.listed() == {}
    own = {"producer_id_filters": (client.producer[0],)}
    matching = {"state_filters": ("Ongoing", "Dead"), "duration_filter": 0}
    assert client.listed(**own) == client.listed(**own, **matching) == {client.id: "Ongoing"}
    assert client.listed(**own, state_filters=("Empty",)) == {}
    assert client.listed(**own, duration_filter=3_600_000) == {}
    assert client.listed(producer_id_filters=(-1,)) == {}
    response = client.ask("list_transactions", state_filters=("Dead", "Open"))
    assert (response.unknown_state_filters, response.transaction_states) == (("Open",), ())


class Nodes:
    """An image whose nodes 1 and 2 have a Kafka listener, and whose node 3 has none."""

    def __init__(self, owner_id):
        cluster = CoordinatorCluster()
        for node_id in (1, 2, 3):
            cluster.metadata.register(node_id, port=node_id)
            cluster.metadata.change_node(node_id, kafka_port=node_id % 3)
        cluster.lease(owner_id)
        image = cluster.metadata.image
        self.nodes, self.node, self.transaction_shards = image.nodes, image.node, image.shards


@pytest.mark.parametrize(("owner_id", "lists"), [(1, [[1], []]), (2, [[], [2]]), (3, [[3], []])])
def test_exactly_one_reachable_node_lists_the_ids_of_a_coordinator(owner_id, lists):
    assert [owners_listed_by(node_id, Nodes(owner_id), "") for node_id in (1, 2)] == lists


def test_a_shard_without_an_owner_fails_the_listing():
    with pytest.raises(ServiceError, match="no coordinator"):
        owners_listed_by(2, Nodes(None), "")


def test_an_abort_marker_aborts_the_whole_transaction(client, at_broker):
    client.add(("logs", 0), ("logs", 1))
    assert not at_broker.write_marker("logs", 0)
    wait_until(lambda: client.listed()[client.id] == "CompleteAbort")
    assert client.end(commit=True) == ErrorCode.invalid_producer_epoch


def test_a_marker_never_commits_or_ends_another_transaction(client, at_broker):
    client.add(("logs", 0))
    assert at_broker.write_marker("logs", 0, commit=True) == ErrorCode.invalid_request
    assert at_broker.write_marker("logs", 1) == ErrorCode.invalid_txn_state
    assert at_broker.write_marker("missing", 0) == ErrorCode.unknown_topic_or_partition
    at_broker.producer = (client.producer[0], 1)
    assert at_broker.write_marker("logs", 0) == ErrorCode.invalid_producer_epoch
    assert client.describe().transaction_state == "Ongoing"
