"""A capture survives the truncation of later records, but not that of its own."""

from functools import partial

import pytest

from millstream_protocol.errors import ServiceError
from millstream_server.backup.broker.cuts.captured_log import CapturedLog
from millstream_server.broker.replicas.writer_jobs import run_on_writer
from tests.fakes.broker_node import batch_of, produce_request
from tests.fakes.scripted_joins import produce

READ = (0, 2, 10_000)


@pytest.fixture
async def broker(start_broker):
    """Leads a log with two records."""
    node = await start_broker(1)
    await node.lead("logs")
    await append_two(node)
    return node


async def append_two(broker):
    topic_id = broker.replica("logs").state.topic_id
    await produce(broker, *(produce_request(topic_id, batch_of(value)) for value in (b"a", b"b")))


async def capture_and_append(broker):
    captured = CapturedLog(broker.app.replicas, broker.replica("logs"), 0, is_final=True)
    await append_two(broker)
    return captured


async def change_log(broker, method, offset):
    log = broker.replica("logs").log
    await run_on_writer(
        broker.app.replicas.context.writer, log, partial(getattr(log, method), offset)
    )


async def test_a_capture_survives_a_truncation_to_its_end_offset(broker):
    captured = await capture_and_append(broker)
    before = await captured.read(*READ)
    await change_log(broker, "truncate_to", 2)
    assert await captured.read(*READ) == before != b""


@pytest.mark.parametrize(
    "changes", [[("truncate_to", 1)], [("restart", 9)], [("truncate_to", 3), ("restart", 9)]]
)
async def test_a_capture_fails_once_its_records_are_truncated(broker, changes):
    captured = await capture_and_append(broker)
    for method, offset in changes:
        await change_log(broker, method, offset)
    with pytest.raises(ServiceError, match="truncated during the backup"):
        await captured.read(*READ)
