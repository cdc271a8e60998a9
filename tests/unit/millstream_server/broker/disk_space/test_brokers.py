"""Brokers with small disks reject floods and keep their limits, as leaders and as followers."""

from functools import partial
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from millstream.v1 import broker_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.disk_service_pb2 import DeleteOldestRequest
from millstream_server.broker.disk_space.servicer import DiskServicer
from millstream_server.runtime.system.production import SystemFiles
from tests.fakes.broker_node import batch_of, produce_request, with_config
from tests.sealing import until_sealed
from tests.waiting import until

pytestmark = pytest.mark.slow

MB = 10**6
config = partial(with_config, upkeep_interval_ms=10)


def used(node):
    return sum(log.size_bytes for log in node.app.directory.all_logs())


class SharedDisk(SystemFiles):
    """A disk of 100 MB, of which other programs leave 9.5 MB to the logs."""

    node = None

    def disk_usage(self, path):
        return 100 * MB, 9_500_000 - (used(self.node) if self.node else 0)


async def create(leader, *names, replicas=(1,), configs=None):
    for name in names:
        leader.metadata.create_topic(name, [1], configs, replicas=[replicas])
        await leader.until_leading(name)


async def write(node, topic, count=1, size=100_000, **fields):
    """Write records, and return the first error."""
    request = produce_request(node.metadata.image.topic_ids[topic], batch_of(bytes(size), **fields))
    for _ in range(count):
        async for response in node.stub.Produce([request]):
            for result in response.results:
                if result.error:
                    return f"{Reason.of_number(result.error)}: {result.message}"
    return ""


@pytest.mark.parametrize("short_id", [1, 2], ids=["leader", "follower"])
async def test_a_flood_is_rejected_until_it_is_trimmed_and_other_topics_work(
    start_broker, short_id
):
    disk = SharedDisk()
    leader, follower = [
        await start_broker(node_id, config=config(), files=disk if node_id == short_id else None)
        for node_id in (1, 2)
    ]
    disk.node = short = (leader, follower)[short_id - 1]
    await create(leader, "flood", "quiet", replicas=(1, 2))
    error = await write(leader, "flood", 100)
    assert error.startswith(
        f"DISK_FULL: the disk of broker {short_id} is nearly full, and topic 'flood'"
    )
    for _ in range(10):
        assert not await write(leader, "quiet", size=100)
        assert await write(leader, "flood", size=100) == error
    assert await write(leader, "flood", producer_id=7, base_sequence=1) == error
    assert short.scrape("millstream_disk_rejected_topics") == 1
    assert not short.app.registration.disk_refuses()
    assert follower.replica("flood").log.end_offset == leader.replica("flood").log.end_offset

    deletion = pb.RecordDeletion(topic="flood", before_offset=15)
    await leader.stub.DeleteRecords(pb.DeleteRecordsRequest(deletions=[deletion]))
    await until(lambda: not short.scrape("millstream_disk_rejected_topics"))
    while await write(leader, "flood", size=100):
        pass


@pytest.mark.parametrize("limited_ids", [{1}, {2}, {1, 2}], ids=["leader", "follower", "both"])
async def test_the_limit_deletes_from_the_largest_log_topic_on_all_replicas(
    start_broker, limited_ids
):
    leader, follower = nodes = [
        await start_broker(
            node_id, config=config(disk_bytes_max=2 * MB if node_id in limited_ids else None)
        )
        for node_id in (1, 2)
    ]
    await create(
        leader,
        "orders",
        "logs.small",
        "logs.large",
        replicas=(1, 2),
        configs={"seal.enable": "false"},
    )
    with capture_logs() as logged:
        for topic, count in (("orders", 10), ("logs.small", 2), ("logs.large", 20)):
            assert not await write(leader, topic, count)
        await until(lambda: used(leader) == used(follower) <= 2 * MB)
    assert "logs.large" in {
        entry.get("topic") for entry in logged if "disk limit" in entry["event"]
    }
    for node in nodes:
        assert used(node) >= 1_800_000
        assert node.replica("orders").log.start_offset == 0
        assert node.replica("logs.small").log.start_offset == 0
    await until(
        lambda: any(node.scrape("millstream_disk_limit_deleted_records_total") for node in nodes)
    )


@pytest.mark.parametrize(("span_count", "are_logs_kept"), [(8, True), (2, False)])
async def test_the_limit_deletes_logs_only_after_all_spans(start_broker, span_count, are_logs_kept):
    node = await start_broker(config=config(disk_bytes_max=2 * MB))
    await create(node, "logs", "otlp-traces", configs={"seal.enable": "false"})
    assert not await write(node, "otlp-traces", span_count)
    assert not await write(node, "logs", 24 - span_count)
    await until(lambda: used(node) <= 2 * MB)
    spans = node.replica("otlp-traces").log
    assert used(node) >= 1_800_000
    assert (node.replica("logs").log.start_offset == 0) is are_logs_kept
    assert (spans.start_offset < spans.end_offset) is are_logs_kept


async def test_damaged_folders_count_towards_the_limit_and_stay(start_broker, monkeypatch):
    monkeypatch.setattr("millstream_server.broker.disk_space.limit._MEASURE_MS", 0)
    node = await start_broker(config=config(disk_bytes_max=2 * MB))
    await create(node, "logs", configs={"seal.enable": "false"})
    assert not await write(node, "logs", 15)
    damaged = Path(f"{node.replica('logs').log.path}.0.damaged")
    SystemFiles().make_directory(str(damaged))
    (damaged / "0.log").write_bytes(bytes(MB))
    await until(lambda: used(node) <= MB)
    assert used(node) >= 800_000
    (damaged / "1.log").write_bytes(bytes(MB))
    await until(lambda: "*.damaged folders use 2.0 MB" in node.app._disk_limit.obstacle)


async def test_a_limit_that_other_topics_fill_is_reported_and_spares_the_newest_lines(start_broker):
    node = await start_broker(config=config(disk_bytes_max=MB))
    await create(node, "logs")
    await create(node, "orders")
    assert not await write(node, "logs", 5, size=100)
    assert not await write(node, "orders", 11)
    await until(lambda: node.scrape("millstream_disk_limit_exceeded"))
    assert node.replica("logs").log.start_offset == node.replica("orders").log.start_offset == 0


@pytest.mark.parametrize(
    ("topic", "node_id", "epoch_change"),
    [("orders", 1, 0), ("logs.state", 1, 0), ("logs.jobs", 1, 0), ("logs", 2, 0), ("logs", 1, 1)],
)
async def test_a_leader_checks_a_request_to_delete_records(
    start_broker, topic, node_id, epoch_change
):
    node = await start_broker()
    await create(node, "logs", "orders")
    await create(node, "logs.state", configs={"cleanup.policy": "compact"})
    await create(node, "logs.jobs", configs={"retention.queues": "workers"})
    state = node.replica(topic).state
    request = DeleteOldestRequest(
        node_id=node_id, topic_id=state.topic_id, leader_epoch=state.leader_epoch + epoch_change
    )
    with pytest.raises(ServiceError):
        await DiskServicer(node.app.replicas, node.app.offsets).delete_oldest(request, None)


async def test_the_limit_deletes_nothing_if_sealing_frees_enough(start_broker, metadata):
    node = await start_broker(config=config(disk_bytes_max=MB, seal_ms=100))
    await create(node, "logs")
    assert not await write(node, "logs", 5, size=900_000)
    await until_sealed(node.replica("logs").log)
    assert used(node) < MB
    assert node.replica("logs").log.start_offset == 0
