"""Writes transactions to a log without a broker, and reads them as consumers do."""

from collections.abc import Iterator, Sequence

from millstream.record import BatchHeader, build_batch, encode_records, iterate_frames, parse_header
from millstream.record.batch import ATTRIBUTE_TRANSACTIONAL, frame
from millstream_server.broker.produce import kafka_intake
from millstream_server.storage.log.log import Log
from millstream_server.storage.model.appends import IncomingBatch
from millstream_server.storage.model.follower import take_frames
from millstream_server.storage.model.markers import Marker, is_marker, marker_batch, read_marker
from tests.fakes.compacting import Keyed, Row, rows_of
from tests.fakes.filling import filled
from tests.fakes.kafka_batches import Sent, changed, kafka_batch
from tests.fakes.storage import Appender, begin_epoch


def transactional(
    records: Sequence[Keyed],
    producer_id: int,
    sequence: int = 0,
    *,
    epoch: int = 0,
    kafka: bool = False,
) -> IncomingBatch:
    """A transactional batch of keys and values, in either format."""
    if kafka:
        sent = [Sent(value, key, 1_000) for key, value in records]
        plain = kafka_batch(sent, producer_id=producer_id, sequence=sequence)
        [data] = kafka_intake.wrap(
            changed(plain, attributes=ATTRIBUTE_TRANSACTIONAL, producer_epoch=epoch)
        )
    else:
        data = build_batch(
            encode_records([value for _, value in records], [key for key, _ in records]),
            record_count=len(records),
            base_timestamp_ms=1_000,
            max_timestamp_ms=1_000,
            attributes=ATTRIBUTE_TRANSACTIONAL,
            producer_id=producer_id,
            producer_epoch=epoch,
            base_sequence=sequence,
        )
    return IncomingBatch(data, parse_header(data))


def marker(producer_id: int, number: int, *, committed: bool, epoch: int = 0) -> IncomingBatch:
    """A marker as the leader stages it."""
    data = marker_batch(Marker(producer_id, epoch, number, committed))
    return IncomingBatch(data, parse_header(data))


def batches_of(log: Log) -> Iterator[tuple[BatchHeader, bytes]]:
    """Yield every batch from the log start offset on."""
    offset = log.start_offset
    while data := filled(log, log.read, offset, 50_000, log.written_end_offset, verified=True):
        for one in iterate_frames(data):
            header = parse_header(data, one.batch_start, one.end)
            yield header, data[one.batch_start : one.end]
            offset = header.next_offset


def committed_rows(log: Log, high_watermark: int | None = None) -> list[Row]:
    """Return the records that a read_committed consumer receives. The broker's filter, which uses
    the offsets of the index, and a Kafka client's, which needs the markers, must agree."""
    end = log.stable_offset(log.written_end_offset if high_watermark is None else high_watermark)
    aborted = log.aborted_between(log.start_offset, end)
    by_broker: set[int] = set()
    by_client: set[int] = set()
    unseen, skipping = set(aborted), set()
    for header, _ in batches_of(log):
        if header.base_offset >= end:
            break
        begun = {one for one in unseen if one.first_offset <= header.last_offset}
        skipping |= {one.producer_id for one in begun}
        unseen -= begun
        offsets = range(header.base_offset, header.next_offset)
        if is_marker(header):
            if not read_marker(header).committed:
                skipping.discard(header.producer_id)
        elif header.attributes & ATTRIBUTE_TRANSACTIONAL:
            if header.producer_id in skipping:
                by_client.update(offsets)
            overlapping = log.aborted_between(header.base_offset, header.next_offset)
            if any(one.producer_id == header.producer_id for one in overlapping):
                by_broker.update(offsets)
    assert by_client == by_broker
    return [row for row in rows_of(log) if row[0] < end and row[0] not in by_broker]


def replicated(source: Appender) -> Appender:
    """Return a new follower that has caught up with a log."""
    follower, batches = Appender(config=source.config), list(batches_of(source.log))
    log = follower.log
    start = batches[0][0].base_offset if batches else source.log.start_offset
    if start:
        log.restart(start, source.log.producers_before(start))
    for run in take_frames(b"".join(frame(data) for _, data in batches), start, None):
        begin_epoch(follower.directory, log, run.epoch)
        follower.writer.submit(log, log.stage_as_follower(run.batches), lambda *_: None)
        follower.executor.run()
    log.delete_before(source.log.start_offset)
    return follower
