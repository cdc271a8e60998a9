"""Builds and reads Kafka's batches with aiokafka, and reads Millstream's batches with the SDK."""

import struct
from typing import NamedTuple

import google_crc32c
from aiokafka.record.default_records import DefaultRecordBatch, DefaultRecordBatchBuilder

from millstream import TopicPartition
from millstream._fetch.decode import decode_batch
from millstream.record import iterate_frames
from millstream_server.broker.produce import kafka_intake
from millstream_server.broker.produce.validation import check_headers, parse_batches

NOW_MS = 1_760_000_000_000
MIB = 1 << 20
_FIELDS = {
    "magic": (16, ">b"),
    "attributes": (21, ">h"),
    "last_offset_delta": (23, ">i"),
    "base_timestamp": (27, ">q"),
    "max_timestamp": (35, ">q"),
    "producer_id": (43, ">q"),
    "producer_epoch": (51, ">h"),
    "count": (57, ">i"),
}


class Sent(NamedTuple):
    value: bytes | None = b"value"
    key: bytes | None = None
    time_ms: int = NOW_MS
    headers: tuple = ()


def kafka_batch(records, codec=0, *, producer_id=-1, sequence=-1):
    """A batch as a producer sends it."""
    epoch = -1 if producer_id < 0 else 0
    builder = DefaultRecordBatchBuilder(2, codec, 0, producer_id, epoch, sequence, 1 << 30)
    for index, record in enumerate(records):
        builder.append(index, record.time_ms, record.key, record.value, list(record.headers))
    return bytes(builder.build())


def changed(batch, body=None, **fields):
    """The batch with other records or fields, and the right length and checksum."""
    data = bytearray(batch if body is None else batch[:61] + body)
    for name, value in fields.items():
        position, form = _FIELDS[name]
        struct.pack_into(form, data, position, value)
    struct.pack_into(">i", data, 8, len(data) - 12)
    struct.pack_into(">I", data, 17, google_crc32c.value(bytes(data[21:])))
    return bytes(data)


def taken_in(data, record_bytes_max=MIB, codec=None):
    """Return the batches that a broker appends for these bytes. Its fast check and its full check
    must agree."""
    batches = parse_batches(kafka_intake.wrap(data))
    check_headers(batches, control_allowed=False, acks_all=True, from_kafka=True)
    quick = kafka_intake.passes_quickly(batches, record_bytes_max, codec)
    checked = None
    try:
        checked = kafka_intake.checked(batches, record_bytes_max, codec)
    finally:
        assert not quick or checked == batches
    return checked


def kafka_batches_in(pieces):
    """The batches in the records of a Fetch response."""
    data, batches = b"".join(pieces), []
    while data:
        end = 12 + int.from_bytes(data[8:12])
        batches.append(DefaultRecordBatch(data[:end]))
        data = data[end:]
    return batches


def read_by_kafka(pieces):
    """Return (offset, record) for all records in Kafka batches."""
    found = []
    for batch in kafka_batches_in(pieces):
        assert batch.validate_crc()
        is_gap = batch.is_control_batch and batch.producer_id == -1
        for one in () if is_gap else batch:
            time_ms = -1 if one.timestamp is None else one.timestamp
            found.append((one.offset, Sent(one.value, one.key, time_ms, tuple(one.headers))))
    return found


def read_by_sdk(frames):
    """Return (offset, record) for all records in framed columnar batches."""
    return [
        (one.offset, Sent(one.value, one.key, one.timestamp_ms, tuple(one.headers)))
        for frame in iterate_frames(frames)
        for one in decode_batch(
            TopicPartition("logs", 0),
            (frames, frame.batch_start, frame.end),
            0,
            log_append_time=False,
            check_crcs=True,
        ).records
    ]


def random_records(random, spreads_ms=(1, 100, 20_000, 10**11)):
    """Return records whose sizes and timestamps are near the boundaries at which a varint grows."""

    def some_bytes():
        size = random.choice([0, 3, 50, 60] * 5 + [120, 8175, 8188]) + random.randrange(8)
        return None if random.random() < 0.2 else random.randbytes(1) * size

    spread_ms = random.choice(spreads_ms)
    return [
        Sent(
            some_bytes(),
            some_bytes(),
            NOW_MS + random.randrange(spread_ms),
            tuple(
                (random.choice(["", "n", "ü世"]), some_bytes())
                for _ in range(random.choice([0, 0, 0, 1, 3]))
            ),
        )
        for _ in range(random.choice([1, 2, 5, 80]))
    ]
