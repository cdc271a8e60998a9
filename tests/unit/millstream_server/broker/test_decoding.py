"""Decoding for `Subscribe` returns a bounded amount at a time, whatever a batch contains."""

import pytest

from millstream.record import CorruptBatchError, build_batch, compress, encode_records
from millstream.record.batch import (
    ATTRIBUTE_CONTROL,
    BROKER_BYTES,
    broker_head,
    frame,
    parse_header,
)
from millstream.v1 import broker_service_pb2 as pb
from millstream_server.broker.fetch.decoding import Window, decode_run

_NO_STOP = 1 << 62


def stored(
    payload: bytes, count: int, base_offset: int, codec: int = 0, *, control: bool = False
) -> bytes:
    batch = build_batch(
        compress(codec, payload),
        record_count=count,
        base_timestamp_ms=1000,
        max_timestamp_ms=1000,
        attributes=codec | (ATTRIBUTE_CONTROL if control else 0),
    )
    head = broker_head(
        parse_header(batch).crc,
        base_offset=base_offset,
        leader_epoch=1,
        append_timestamp_ms=1,
        synced_end_offset=0,
    )
    return frame(head + batch[BROKER_BYTES:])


def read(data: bytes, start: int = 0) -> tuple[int, int]:
    """(records, next offset) of one decoding."""
    window = Window(0, start, _NO_STOP, None)
    decoded = decode_run(data, window, text=False, log_append_time=False)
    return len(decoded.records), decoded.next_offset


def test_a_run_is_decoded_whole() -> None:
    data = stored(encode_records([b"a", b"b"]), 2, 0) + stored(encode_records([b"c"]), 1, 2)
    assert read(data) == (3, 3)
    assert read(data, 1) == (2, 3)


def test_offsets_without_a_record_at_the_end_of_a_run_are_a_gap() -> None:
    data = stored(encode_records([b"a"]), 1, 0)
    assert decode_run(data, Window(0, 0, 9, None), text=False, log_append_time=False).gap is None
    data += stored(encode_records([b"marker"]), 1, 1, control=True)
    for start in (0, 1):
        gap = decode_run(data, Window(7, start, 9, None), text=False, log_append_time=False).gap
        assert gap == pb.SubscribedGap(partition=7, next_offset=2, leader_epoch=1)
    assert decode_run(data, Window(0, 0, 1, None), text=False, log_append_time=False).gap is None


def test_very_many_records_come_in_several_parts() -> None:
    count = 200_000
    data = stored(b"", count, 0)
    first, middle = read(data)
    assert 0 < first == middle < count
    assert read(data, middle) == (count - first, count)


def test_a_run_that_swells_is_decoded_batch_by_batch() -> None:
    payload = encode_records([bytes(5 << 20)])
    data = b"".join(stored(payload, 1, number, codec=4) for number in range(20))
    assert len(data) < 256 * 1024
    assert read(data) == (2, 2)
    assert read(data, 2) == (2, 4)


def test_damage_is_told() -> None:
    data = bytearray(stored(encode_records([b"a"]), 1, 0))
    data[-1] ^= 1
    with pytest.raises(CorruptBatchError):
        read(bytes(data))
