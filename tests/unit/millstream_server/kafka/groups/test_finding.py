"""Finding a group's coordinator, also when it changes."""

import asyncio

import pytest
from kio.schema.errors import ErrorCode

from millstream.testing import Cluster
from millstream_server.cluster.dead_nodes import DeadNodes
from millstream_server.kafka.groups.finding import CoordinatorFinder
from millstream_server.kafka.protocol.messages.find_coordinator import FindCoordinatorRequest
from millstream_server.kafka.protocol.route import Call
from millstream_server.runtime.rpc.callers import Caller
from tests.fakes.coordinator_node import CoordinatorCluster
from tests.fakes.kafka_groups import ASSIGNMENT, KafkaGroup
from tests.kafka.schemas import versions


@pytest.mark.parametrize("version", versions("find_coordinator"))
def test_the_kafka_listener_is_named(cluster, group, version):
    found = group.find(version)
    assert (found.node_id, f"{found.host}:{found.port}") == (1, cluster.kafka_bootstrap)
    group.id = ""
    assert group.find(version).node_id == 1


@pytest.mark.parametrize(("key_type", "word"), [(2, "share"), (9, "type 9")])
def test_other_coordinators_are_refused_for_good(group, log_lines, key_type, word):
    found = group.find(key_type=key_type)
    assert found.error_code
    assert not found.error_code.retriable
    assert word in found.error_message
    assert [one.get("reason") for one in log_lines].count(found.error_message) == 1


def test_brokers_refer_to_the_coordinator_whose_groups_outlive_it():
    with Cluster(brokers=2) as cluster, KafkaGroup(cluster.kafka_bootstrap, "g") as broker:
        broker.create("logs")
        found = broker.find()
        answers = broker.join(), broker.poll(0), broker.committed(), broker.describe()
        codes = {broker.commit(1), broker.delete(), *(one.error_code for one in answers)}
        assert codes == {ErrorCode.not_coordinator}
        address = f"{found.host}:{found.port}"
        with KafkaGroup(address, "g") as classic, KafkaGroup(address, "h") as polling:
            joined, epoch = classic.stable(), polling.poll(0).member_epoch
        listed = broker.ask("list_groups")
        assert (listed.error_code, listed.groups) == (0, ())
        cluster.kill(found.node_id)
        cluster.restart(found.node_id)
        with KafkaGroup(address, "g") as classic, KafkaGroup(address, "h") as polling:
            assert classic.ask_as(joined, "sync_group").assignment == ASSIGNMENT
            assert not classic.commit(1, member=(joined.member_id, joined.generation_id))
            assert not polling.commit(1, member=("m", epoch))


class Coordinators(CoordinatorCluster):
    """Node 1 is down, node 2 is up, and node 3 has no Kafka listener. No connections are opened."""

    def __init__(self, owner_id):
        super().__init__()
        for node_id in (1, 2, 3):
            self.metadata.register(node_id, port=node_id)
            self.metadata.change_node(node_id, kafka_port=node_id % 3)
        self.lease(owner_id)
        self.probed = []
        self.waiting, self.changed = asyncio.Event(), asyncio.Event()
        self._finder = CoordinatorFinder(self, DeadNodes(9, self))

    @property
    def image(self):
        return self.metadata.image

    async def wait_for_version(self, version):
        self.waiting.set()
        await self.changed.wait()
        return self.image

    async def is_refused(self, host, port, timeout_ms):
        self.probed.append(port)
        return port == 1

    async def find(self):
        return await self._finder.find(
            FindCoordinatorRequest(key="g"), Call(2, "test", Caller("", ""))
        )


@pytest.mark.parametrize("owner_id", [None, 1])
async def test_clients_wait_for_a_coordinator_that_lives_and_share_the_probes(owner_id):
    nodes = Coordinators(owner_id)
    finding = asyncio.gather(*(nodes.find() for _ in range(20)))
    await asyncio.wait_for(nodes.waiting.wait(), 5)
    nodes.lease(2)
    nodes.changed.set()
    assert {one.node_id for one in await finding} == {2}
    assert nodes.probed.count(1) <= 1


async def test_the_log_tells_once_of_a_coordinator_without_a_listener(log_lines):
    nodes = Coordinators(3)
    for _ in range(2):
        assert (await nodes.find()).error_code == ErrorCode.coordinator_not_available
    assert [one.get("target_node_id") for one in log_lines].count(3) == 1
