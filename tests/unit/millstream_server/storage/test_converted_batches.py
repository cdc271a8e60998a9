"""Conversion between the two batch formats keeps every record at its offset."""

from itertools import combinations

import pytest

from millstream.record import iterate_frames, parse_header
from millstream_server.storage.batches.converted_batches import to_columnar, to_kafka
from millstream_server.storage.batches.kafka_batches import unwrap
from tests.fakes.kafka_batches import kafka_batches_in, read_by_kafka
from tests.fakes.stored_batches import (
    covered,
    framed,
    records_in,
    stored_batch,
    stored_kafka_batch,
)

RECORDS = [
    (offset, 5_000 - offset, b"k%d" % offset, b"v%d" % offset, [("h", b"%d" % offset)])
    for offset in range(100, 104)
]


def as_read_by_kafka(pieces):
    found = read_by_kafka(pieces)
    return [(at, one.time_ms, one.key, one.value, list(one.headers)) for at, one in found]


@pytest.mark.parametrize("count", [1, 2, 3, 4])
def test_a_batch_with_gaps_keeps_its_offsets_in_kafkas_format(count):
    for kept in map(list, combinations(RECORDS, count)):
        batch = stored_batch(kept, span=range(100, 104), epoch=7)
        parts = to_kafka(batch, parse_header(batch), log_append_time=False)
        converted = kafka_batches_in([part.data for part in parts])
        # A marker takes the place of a missing last record.
        spans = [(100, 104)] if kept[-1] == RECORDS[-1] else [(100, 103), (103, 104)]
        assert as_read_by_kafka([parts[0].data]) == kept
        assert [(one.base_offset, one.next_offset) for one in parts] == spans
        assert [(one.base_offset, one.next_offset) for one in converted] == spans
        assert all(one.is_control_batch for one in converted[1:])
        assert {int.from_bytes(part.data[12:16]) for part in parts} == {7}


def test_records_at_the_end_of_kafkas_offset_range_go_into_the_right_batch():
    limit = (1 << 31) - 1
    records = [(offset, 1, b"k", b"v", []) for offset in (0, limit - 1, limit, limit + 1)]
    batch = stored_batch(records, span=range(limit + 2))
    parts = to_kafka(batch, parse_header(batch), log_append_time=False)
    assert [as_read_by_kafka([one.data]) for one in parts] == [records[:2], records[2:]]
    assert [(one.base_offset, one.next_offset) for one in parts] == [(0, limit), (limit, limit + 2)]


@pytest.mark.parametrize(
    ("records", "part_count"),
    [
        (RECORDS, 1),
        ([(*one[:3], bytes([one[0]]) * 900_000, one[4]) for one in RECORDS], 2),
        ([(one[0], one[0] << 32, *one[2:]) for one in RECORDS], 4),
    ],
    ids=["whole", "split by size", "split by time"],
)
def test_the_columnar_parts_of_a_kafka_batch_hold_each_record_once(records, part_count):
    batch = stored_kafka_batch(records, epoch=7)
    parts = to_columnar(batch, parse_header(batch))
    batches = [one.data[next(iterate_frames(one.data)).batch_start :] for one in parts]
    assert len(batches) == part_count
    assert records_in(*batches) == records
    assert covered(batches) == (100, 104)
    for part, converted in zip(parts, batches, strict=True):
        assert (part.base_offset, part.next_offset) == covered([converted])
        assert parse_header(converted).leader_epoch == 7


def test_unwrapped_kafka_batches_have_their_offsets_in_the_log():
    data = framed(stored_kafka_batch(RECORDS[:1]), stored_kafka_batch(RECORDS[1:]))
    assert as_read_by_kafka(unwrap(data, log_append_time=False)) == RECORDS
