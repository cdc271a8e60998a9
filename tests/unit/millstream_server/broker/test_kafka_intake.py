"""Which batches of Kafka producers a broker accepts, and which it rejects."""

import gzip
from random import Random

import cramjam
import pytest

from millstream.record import CorruptRecordsError
from millstream.record.batch import NewerBatchError, frame
from millstream_protocol.errors import ServiceError
from millstream_server.storage.batches import kafka_records
from millstream_server.storage.batches.compacted_batches import placed_like
from millstream_server.storage.batches.converted_batches import to_columnar
from tests.fakes.kafka_batches import (
    MIB,
    NOW_MS,
    Sent,
    changed,
    kafka_batch,
    read_by_kafka,
    read_by_sdk,
    taken_in,
)

pytestmark = pytest.mark.slow

THREE = [Sent(b"%d" % number * 30, time_ms=NOW_MS + number) for number in range(3)]
GOOD = kafka_batch(THREE)


def refused(data, **options):
    with pytest.raises(ServiceError) as caught:
        taken_in(data, **options)
    return caught.value.reason


def inner(batch):
    return batch.data[batch.header.payload_start :]


def converted(batch):
    parts = to_columnar(batch.data, batch.header)
    return [one for _, one in read_by_sdk(b"".join(part.data for part in parts))]


@pytest.mark.parametrize("codec", range(5))
def test_a_batch_is_kept_whole(codec):
    data = kafka_batch(THREE, codec)
    [batch] = taken_in(memoryview(bytearray(data)))
    header = batch.header
    assert inner(batch) == data
    assert (header.codec, header.record_count, header.max_timestamp_ms) == (codec, 3, NOW_MS + 2)
    assert (header.producer_id, header.producer_epoch, header.base_sequence) == (0, 0, 0)


def test_snappy_is_read_without_a_frame_and_in_several_blocks():
    raw = changed(GOOD, bytes(cramjam.snappy.compress_raw(GOOD[61:])), attributes=2)
    assert converted(*taken_in(raw)) == THREE
    assert converted(*taken_in(kafka_batch(THREE * 3000, 2))) == THREE * 3000


def test_gzip_is_read_in_very_many_members():
    body = gzip.compress(b"") * 100_000 + gzip.compress(GOOD[61:])
    assert converted(*taken_in(changed(GOOD, body, attributes=1))) == THREE


BAD = {
    "nothing": (b"", "INVALID_REQUEST"),
    "half a header": (GOOD[:30], "CORRUPT_BATCH"),
    "cut off": (GOOD[:-1], "CORRUPT_BATCH"),
    "a byte more": (GOOD + b"\0", "CORRUPT_BATCH"),
    "damaged": (GOOD[:-3] + b"xx\0", "CORRUPT_BATCH"),
    "many batches": (GOOD * 65, "INVALID_REQUEST"),
    "old format": (changed(GOOD, magic=1), "UNSUPPORTED"),
    "transactional without a producer": (changed(GOOD, attributes=0x10), "INVALID_REQUEST"),
    "control": (changed(GOOD, attributes=0x20), "INVALID_REQUEST"),
    "append time": (changed(GOOD, attributes=0x08), "INVALID_REQUEST"),
    "unknown codec": (changed(GOOD, attributes=5), "UNSUPPORTED_CODEC"),
    "wrong codec": (changed(GOOD, attributes=3), "INVALID_REQUEST"),
    "no records": (changed(GOOD, b"", count=0, last_offset_delta=-1), "INVALID_REQUEST"),
    "count too low": (changed(GOOD, count=2, last_offset_delta=1), "INVALID_REQUEST"),
    "count too high": (changed(GOOD, count=4, last_offset_delta=3), "INVALID_REQUEST"),
    "gaps": (changed(GOOD, last_offset_delta=9), "INVALID_REQUEST"),
    "same offsets": (changed(GOOD, GOOD[61:98] * 3), "INVALID_REQUEST"),
    "no sequence": (changed(GOOD, producer_id=5), "INVALID_REQUEST"),
    "nanoseconds": (kafka_batch([Sent(), Sent(time_ms=NOW_MS * 10**6)]), "INVALID_REQUEST"),
}


@pytest.mark.parametrize("name", BAD)
def test_what_is_refused(name):
    data, reason = BAD[name]
    assert refused(data) == reason


@pytest.mark.parametrize("codec", range(1, 5))
def test_decompression_is_bounded_for_all_batches_together(codec):
    """CVE-2023-34455: a small snappy batch exhausted the memory of a Kafka broker."""
    half = kafka_batch([Sent(bytes(MIB // 2))] * 17, codec)
    assert len(taken_in(half)) == 1
    assert refused(half * 2) == "REQUEST_TOO_LARGE"


@pytest.mark.parametrize("codec", [0, 3])
@pytest.mark.parametrize("limit", [1024, 20_000])
def test_max_message_bytes_counts_key_value_and_headers_of_one_record(codec, limit):
    largest = Sent(bytes(limit - 5), b"k", headers=(("ü", b"vv"),))
    assert taken_in(kafka_batch([largest] * 3, codec), limit)
    over = kafka_batch([Sent(), largest._replace(key=b"kk"), Sent()], codec)
    assert refused(over, record_bytes_max=limit) == "RECORD_TOO_LARGE"


@pytest.mark.parametrize("said", [-1, 0, NOW_MS, NOW_MS + 99, 1 << 62])
def test_a_wrong_largest_timestamp_is_put_right(said):
    [batch] = taken_in(changed(kafka_batch(THREE, 3), max_timestamp=said))
    assert batch.header.max_timestamp_ms == NOW_MS + 2
    assert inner(batch)[16:] == kafka_batch(THREE, 3)[16:]


def test_records_need_no_time():
    none = changed(kafka_batch([Sent()] * 2), base_timestamp=-1, max_timestamp=-1)
    assert converted(*taken_in(none)) == [Sent(time_ms=-1)] * 2
    some = [Sent(), Sent(time_ms=-1), Sent()]
    assert converted(*taken_in(kafka_batch(some))) == some


@pytest.mark.parametrize("codec", range(5))
def test_a_batch_gets_the_codec_of_its_topic(codec):
    [batch] = taken_in(kafka_batch(THREE, 4, producer_id=5, sequence=9), codec=codec)
    header = batch.header
    assert (header.codec, header.producer_id, header.base_sequence) == (codec, 5, 9)
    assert read_by_kafka([inner(batch)]) == list(enumerate(THREE))


def test_a_malformed_record_between_others_comes_out_marked():
    body = bytearray(GOOD[61:])
    body[37 + 4] = 0x7E  # the second record's key is longer than the record
    first, second, third = converted(*taken_in(changed(GOOD, bytes(body))))
    assert [first, third] == THREE[::2]
    assert (second.key, second.value) == (None, body[38:74])
    assert [name for name, _ in second.headers] == ["millstream.malformed"]


def test_names_of_headers_come_out_as_utf_8():
    data = kafka_batch([Sent(headers=(("name", b""),))])
    [record] = converted(*taken_in(changed(data.replace(b"name", b"n\xffme"))))
    assert record.headers == (("n?me", b""),)


def test_the_sdk_refuses_a_batch_that_was_not_converted():
    [batch] = taken_in(GOOD)
    with pytest.raises(NewerBatchError):
        read_by_sdk(frame(placed_like(batch.data, batch.header)))


def mangled(random, data):
    data = bytearray(data)
    for _ in range(random.randint(1, 3)):
        data[random.randrange(len(data))] = random.choice(
            [0, 1, 2, 0x80, 0xFF, random.randrange(256)]
        )
    return bytes(data)


def test_whatever_is_accepted_can_be_read():
    random, accepted = Random(1), 0
    small = [Sent(b"v"), Sent(None, b"k", NOW_MS - 500), Sent(headers=(("n", None),)), *THREE]
    for _ in range(4000):
        data = changed(mangled(random, kafka_batch(small, random.choice([0, 0, 0, 1, 2, 3, 4]))))
        try:
            [batch] = taken_in(data)
        except ServiceError:
            continue
        accepted += 1
        assert len(converted(batch)) == len(small)
    assert accepted > 500


def test_the_short_way_through_a_record_finds_what_the_long_one_does():
    random = Random(2)
    for _ in range(10_000):
        key, value = random.choice([None, b"", b"k"]), bytes(random.choice([0, 2, 70, 9000]))
        time, offset = (random.choice([0, 70, 9000]) for _ in range(2))
        headers = random.choice([(), [("n", b"v"), ("", None)], [("n", bytes(70))]])
        data = kafka_records.encode([(time, offset, key, value, headers)])
        cut = random.choice([14, len(data)])
        data = mangled(random, data[:cut]) + data[cut:]
        try:
            kafka_records.walk(data, 0, 1)
            record = kafka_records.read_record(data, 0, 9999, "replace")
        except CorruptRecordsError:
            with pytest.raises(CorruptRecordsError):
                kafka_records.decode(data, 1, "replace", strict=True)
            continue
        keys, values, times, pairs, _ = kafka_records.decode(data, 1, "replace", strict=True)
        assert (pairs or [()]) == [record.headers]
        assert (keys, values) == ([record.key], [record.value])
        assert (times or [0]) == [record.timestamp_delta_ms]
