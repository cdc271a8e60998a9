"""Each replica waits for the registered queues, until its own disk is 90% full."""

import pytest

from millstream_metadata.topics.default_protection import with_registrations
from millstream_server.runtime.system.production import SystemFiles
from tests.fakes.broker_node import BrokerNode, batch_of, produce_request, with_config
from tests.fakes.cluster import FakeMetadata
from tests.fakes.scripted_joins import produce
from tests.waiting import until

GB = 10**9
CONFIG = with_config(
    upkeep_interval_ms=10, retention_interval_ms=10, topic_defaults={"retention.ms": "1"}
)


class Disk(SystemFiles):
    free_bytes = 110 * GB

    def disk_usage(self, path):
        return 1_000 * GB, self.free_bytes


@pytest.fixture
async def brokers(tmp_path):
    """Two brokers with their disks. The first leads all topics."""
    metadata, disks = FakeMetadata(), [Disk(), Disk()]
    nodes = [
        BrokerNode(metadata, tmp_path / str(number), node_id=number, config=CONFIG, files=disk)
        for number, disk in enumerate(disks, 1)
    ]
    for node in nodes:
        await node.start()
    yield nodes, disks
    for node in nodes:
        await node.stop()


async def write(nodes, topic, queues=()):
    leader = nodes[0]
    configs = with_registrations({}, queues, ())
    leader.metadata.create_topic(topic, [1], configs, replicas=[(1, 2)])
    await leader.until_leading(topic)
    topic_id = leader.metadata.image.topic_ids[topic]
    assert await produce(leader, produce_request(topic_id, batch_of(b"job"))) == [0]


def starts(nodes, topic):
    return [node.replica(topic).log.start_offset for node in nodes]


async def test_the_default_protection_ends_on_each_broker_whose_disk_is_full(brokers):
    nodes, disks = brokers
    await write(nodes, "jobs", ["workers"])
    await write(nodes, "events")
    await until(lambda: starts(nodes, "events") == [1, 1])
    assert starts(nodes, "jobs") == [0, 0]
    disks[1].free_bytes = 100 * GB
    await until(lambda: starts(nodes, "jobs") == [0, 1])
    disks[0].free_bytes = 100 * GB
    await until(lambda: starts(nodes, "jobs") == [1, 1])
