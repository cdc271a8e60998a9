"""How Kafka's clients find nodes, topics and leaders, and get producer ids."""

import uuid

import pytest
from kio.schema.errors import ErrorCode

from millstream.testing import Cluster
from tests.fakes.kafka_admin import KafkaAdmin
from tests.waiting import until

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("version", range(14))
def test_every_version_lists_brokers_coordinators_and_leaders(cluster, admin, version):
    admin.create("led", on=[(3, 2)])
    found = admin.ask("metadata", version, topics=[{"name": "led"}] * 2)
    assert [one.node_id for one in found.brokers] == [1, 2, 3, 4]
    assert (
        ",".join(f"{one.host}:{one.port}" for one in found.brokers[1:]) == cluster.kafka_bootstrap
    )
    assert [one.partitions[0].leader_id for one in found.topics] == [3]
    assert bool(admin.ask("metadata", version, topics=[]).topics) == (version == 0)


def test_all_nodes_name_the_same_broker_as_controller(admin, coordinator):
    answers = [
        one.ask(api) for one in (admin, coordinator) for api in ("metadata", "describe_cluster")
    ]
    assert {(one.cluster_id, one.controller_id) for one in answers} == {("test", 2)}
    refusal = admin.ask("describe_cluster", endpoint_type=2)
    assert refusal.error_code == ErrorCode.mismatched_endpoint_type


def test_topics_are_found_by_id(admin):
    ids = admin.create("by-id").topic_id, uuid.UUID(int=7)
    known, unknown = admin.ask("metadata", topics=[{"topic_id": one} for one in ids]).topics
    assert (known.name, unknown.error_code) == ("by-id", ErrorCode.unknown_topic_id)


def test_a_missing_topic_is_created_if_client_and_cluster_allow_it(admin):
    assert admin.topic("auto").error_code == ErrorCode.unknown_topic_or_partition
    assert len(admin.topic("auto", create=True).partitions) == 2
    assert admin.topic("a b", create=True).error_code == ErrorCode.invalid_topic_exception
    with (
        Cluster(config={"auto.create.topics.enable": False}) as strict,
        KafkaAdmin(strict.kafka_bootstrap) as other,
    ):
        assert other.topic("auto", create=True).error_code == ErrorCode.unknown_topic_or_partition


def test_each_request_gets_a_new_producer_id(admin, coordinator):
    first = admin.ask("init_producer_id", 0)
    again = coordinator.ask("init_producer_id", producer_id=first.producer_id, producer_epoch=0)
    assert again.producer_id > first.producer_id > again.producer_epoch == 0


async def test_a_killed_broker_leaves_the_list_and_returns_at_its_address(cluster, admin):
    admin.create("lost", on=[(4,)])
    before = admin.ask("metadata").brokers
    cluster.kill(4)
    await until(lambda: admin.ask("metadata").brokers == before[:3])
    (partition,) = admin.topic("lost").partitions
    assert (partition.error_code.name, partition.leader_id, partition.offline_replicas) == (
        "leader_not_available",
        -1,
        (4,),
    )
    assert admin.ask("describe_cluster", include_fenced_brokers=True).brokers[3].is_fenced
    # Clients that use its partitions hear of the leaders first, and later that it is gone.
    lost = [{"name": "lost"}]
    assert admin.ask("metadata", topics=lost).brokers == before
    await until(lambda: admin.ask("metadata", topics=lost).brokers == before[:3])
    cluster.restart(4)
    await until(lambda: admin.ask("metadata").brokers == before)


async def test_a_node_out_of_touch_answers_at_first_and_then_sends_the_client_away():
    short = {"broker.session.timeout.ms": 1000, "broker.heartbeat.interval.ms": 100}
    with Cluster(brokers=2, config=short) as cut, KafkaAdmin(cut.kafka_bootstrap) as admin:
        await until(lambda: not admin.topic("known", create=True).error_code)
        cut.kill(1)
        nothing = [{"name": "nothing"}]
        await until(
            lambda: (
                admin.ask("delete_topics", topics=nothing).responses[0].error_code
                == ErrorCode.not_controller
            )
        )
        assert admin.ask("init_producer_id").error_code.retriable
        assert admin.topic("perhaps").error_code == ErrorCode.leader_not_available
        assert all(admin.topic("known").partitions for _ in range(3))
        with pytest.raises(ConnectionError):
            admin.topic("known")
        with KafkaAdmin(cut.kafka_bootstrap) as back:
            assert back.topic("known").partitions
