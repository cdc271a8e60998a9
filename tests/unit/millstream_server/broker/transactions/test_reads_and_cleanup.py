"""Reads that overlap with compaction, and the cost of lookups without transactions."""

from types import SimpleNamespace
from typing import Any

import pytest

from millstream.record import iterate_frames, parse_header
from millstream.v1 import broker_service_pb2 as pb
from millstream_server.broker.replicas.reader import Reader
from millstream_server.broker.resources.conversions import Conversions
from millstream_server.broker.state.isolation import READ_COMMITTED
from millstream_server.storage.model.config import LogConfig
from tests.fakes.broker_node import batch_of, produce_request
from tests.fakes.compacting import compact, keyed_batch
from tests.fakes.scripted_joins import in_transaction, produce, write_marker
from tests.fakes.storage import Appender
from tests.fakes.transactional_logs import marker, transactional

COMPACTED = LogConfig(
    preallocate_bytes=0,
    segment_bytes=1024,
    retention_ms=None,
    compacted=True,
    dirty_ratio_min=0.0,
    tombstone_retention_ms=0,
)


@pytest.fixture
def overtaken_replica(monkeypatch: pytest.MonkeyPatch) -> Any:
    """A replica whose aborted transaction at offset 0 is compacted away just after it is read."""
    appender = Appender(config=COMPACTED)
    log, read = appender.log, appender.log.read
    appender.append(transactional([(b"key", b"aborted")], 7), marker(7, 1, committed=False))
    appender.append(marker(7, 2, committed=False))
    for _ in range(2):
        appender.append(keyed_batch([(None, bytes(1024))]))
    log.flush()

    def read_and_compact(*arguments: Any, **options: Any) -> bytes:
        data = read(*arguments, **options)
        assert compact(appender)
        assert compact(appender)
        assert not log.aborted_between(0, 2)
        return data

    monkeypatch.setattr(log, "read", read_and_compact)
    settings = SimpleNamespace(was_retyped=False, original_log_append_time=False)
    return SimpleNamespace(log=log, settings=settings, last_stable_offset=log.end_offset)


def test_a_read_that_compaction_overtakes_still_hides_aborted_records(overtaken_replica: Any):
    run = Reader(SimpleNamespace()).read(overtaken_replica, READ_COMMITTED, 0, 1, verified=True)
    [frame] = iterate_frames(run.data)
    assert parse_header(run.data, frame.batch_start, frame.end).record_count == 0


def test_a_kafka_read_that_compaction_overtakes_still_lists_the_abort(overtaken_replica: Any):
    reader = Reader(SimpleNamespace(conversions=Conversions(1024)))
    _, _, aborted = reader.read_kafka(overtaken_replica, READ_COMMITTED, 0, 1)
    assert aborted == [(7, 0, 1)]


async def test_finding_the_last_records_reads_the_log_only_if_a_marker_is_among_them(
    start_broker, monkeypatch
):
    broker = await start_broker()
    topic_id = await broker.lead("logs")
    reads, read = [], Reader.read

    def counted(*arguments, **options):
        reads.append(arguments)
        return read(*arguments, **options)

    async def last(count):
        query = pb.OffsetQuery(topic="logs", position=pb.Position(last=count))
        [answer] = (await broker.stub.ListOffsets(pb.ListOffsetsRequest(queries=[query]))).answers
        return answer.offset

    monkeypatch.setattr(Reader, "read", counted)
    await produce(broker, produce_request(topic_id, batch_of(b"0", b"1", b"2")))
    assert (await last(2), reads) == (1, [])
    await produce(broker, in_transaction(topic_id))
    assert await write_marker(broker, topic_id, 1) is None
    await produce(broker, produce_request(topic_id, batch_of(b"5", b"6")))
    assert (await last(2), reads) == (5, [])
    assert await last(3) == 2
