"""Batches of both formats as a log stores them, built from records and decoded into records.

A record is (offset, timestamp, key, value, headers).
"""

from itertools import pairwise, repeat

from millstream.record import build_batch, compress, encode_records, parse_header, verify_batch
from millstream.record.batch import frame
from millstream_server.storage.batches.compacted_batches import placed_like
from millstream_server.storage.batches.payloads import columns_of, uncompressed
from tests.fakes.kafka_batches import Sent, kafka_batch, taken_in


def stored_batch(records, *, span=None, epoch=1, producer_id=0, sequence=0, codec=0):
    """Build a columnar batch. ``span`` is its range of offsets, if some of them have no record."""
    offsets, times_ms, keys, values, headers = zip(*records, strict=True)
    deltas = span and [offset - span.start for offset in offsets]
    span = span or range(offsets[0], offsets[-1] + 1)
    payload = encode_records(values, keys, [one - times_ms[0] for one in times_ms], headers, deltas)
    data = build_batch(
        compress(codec, payload),
        attributes=codec,
        record_count=len(records),
        last_offset_delta=len(span) - 1,
        base_timestamp_ms=times_ms[0],
        max_timestamp_ms=max(times_ms),
        producer_id=producer_id,
        base_sequence=sequence,
    )
    return placed(data, span.start, epoch)


def stored_kafka_batch(records, *, epoch=1, producer_id=-1, sequence=-1, codec=0):
    sent = [Sent(value, key, time_ms, headers) for _, time_ms, key, value, headers in records]
    [taken] = taken_in(kafka_batch(sent, codec, producer_id=producer_id, sequence=sequence))
    return placed(taken.data, records[0][0], epoch)


FORMATS = (stored_batch, stored_kafka_batch)


def placed(data, base_offset, epoch):
    like = parse_header(data)._replace(base_offset=base_offset, leader_epoch=epoch)
    return placed_like(data, like)


def framed(*batches):
    return b"".join(map(frame, batches))


def records_in(*batches):
    found = []
    for batch in batches:
        header = parse_header(batch)
        verify_batch(batch, header)
        if not header.record_count:
            continue
        columns = columns_of(uncompressed(batch, header), header)
        found += [
            (header.base_offset + delta, header.base_timestamp_ms + delta_ms, key, value, [*pairs])
            for delta, delta_ms, key, value, pairs in zip(
                columns.offset_deltas or range(header.record_count),
                columns.timestamp_deltas_ms or repeat(0),
                columns.keys or repeat(None),
                columns.values or repeat(None),
                columns.headers or repeat(()),
                strict=False,
            )
        ]
    return found


def covered(batches):
    """The first offset and the end offset of batches, which must follow one another exactly."""
    headers = [parse_header(batch) for batch in batches]
    assert all(one.next_offset == other.base_offset for one, other in pairwise(headers))
    return headers[0].base_offset, headers[-1].next_offset
