"""The scan and the merge return exactly the records that a simple filter selects, in time order."""

from collections import Counter
from itertools import accumulate
from random import Random

import pytest

from millstream.record import CODEC_NUMBERS, CorruptBatchError, build_batch, parse_header
from millstream.v1 import errors_pb2
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.search.gather.merge import HitMerge, HitPage
from millstream_server.search.gather.position import PartitionRange
from millstream_server.search.scan import selected_rows
from millstream_server.search.scan.batches import source as batch_source
from millstream_server.search.scan.batches.source import BatchSource
from millstream_server.search.scan.prefilter import literals
from millstream_server.search.scan.scan import scan
from millstream_server.search.terms.values import as_written
from millstream_server.storage.batches.compacted_batches import placed_like
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.search_reference import field_of, random_query, random_records, record_of
from tests.fakes.stored_batches import framed, stored_batch, stored_kafka_batch
from tests.suites import cases

pytestmark = pytest.mark.slow

KINDS = ("columnar", "kafka", "compacted")
CODECS = tuple(CODEC_NUMBERS.values())
ALL = {"hits_max": 1 << 30, "bytes_max": 1 << 30}


@pytest.fixture(autouse=True)
def _small_groups(monkeypatch):
    """The short logs of these tests must consist of several groups of batches, and their frequent
    literals must not turn the prefilter off."""
    monkeypatch.setattr(literals, "_DENSE_BYTES", 10)
    monkeypatch.setattr(batch_source, "_STRETCH_BYTES", 48_000)
    monkeypatch.setattr(batch_source, "_BLOCK_BYTES_MAX", 5000)
    monkeypatch.setattr(batch_source, "_SPARSE_LITERALS_MAX", 20)
    monkeypatch.setattr(selected_rows, "HANDFUL", 12)


class StoredLog:
    def __init__(self, random, kinds=KINDS, codecs=CODECS, batches=12):
        self.records, self.batches, self.end = [], [], 0
        for _ in range(batches):
            kind, codec = random.choice(kinds), random.choice(codecs)
            offsets = range(self.end, self.end + random.choice((1, 2, 5, 30)))
            kept = sorted(random.sample(offsets, (len(offsets) + 1) // 2))
            records = random_records(random, kept if kind == "compacted" else offsets)
            if kind == "kafka":
                self.batches.append(stored_kafka_batch(records, codec=codec))
            else:
                gaps = offsets if kind == "compacted" else None
                self.batches.append(stored_batch(records, span=gaps, codec=codec))
            self.records += records
            self.end = offsets.stop

    def scan(self, is_late=lambda: False, **fields):
        request = pb.SearchSpanRequest(**{"end_offset": self.end, **ALL, **fields})
        start, end = request.start_offset, request.end_offset
        headers = map(parse_header, self.batches)
        covering = [
            batch
            for batch, header in zip(self.batches, headers, strict=True)
            if header.next_offset > start and header.base_offset < end
        ]
        return scan(BatchSource(framed(*covering)), request, is_late=is_late)


@pytest.mark.parametrize("codec", cases(CODEC_NUMBERS, default=["none"]))
@pytest.mark.parametrize("kind", KINDS)
def test_a_scan_finds_what_the_reference_filter_finds(kind, codec):
    random = Random(f"{kind}/{codec}")
    log, found = StoredLog(random, (kind,), (CODEC_NUMBERS[codec],)), 0
    for _ in range(60):
        query = random_query(random)
        expected = sorted(filter(query.matches, log.records), key=lambda one: (one[1], one[0]))
        assert list(map(record_of, log.scan(query=query.text).hits)) == expected, query.text
        found += len(expected)
    assert found > 200


@pytest.mark.parametrize("seed", range(40))
def test_merged_hits_are_complete_and_sorted_however_the_scans_are_cut_short(seed):
    random = Random(seed)
    logs = [StoredLog(random, batches=random.randint(1, 8)) for _ in range(3)]
    query, newest_first = random_query(random, 1), bool(seed % 2)
    since_ms, until_ms = NOW_MS + random.choice((-99, 10)), NOW_MS + random.choice((40, 999))
    ranges = [PartitionRange("t", b"id", number) for number in range(len(logs))]
    for one, log in zip(ranges, logs, strict=True):
        one.end_offset = log.end
    hits = []
    while unfinished := [one for one in ranges if not one.is_done]:
        # Each new merge continues from the ranges, as a search does from its cursor.
        memory_bytes = random.choice((1, 1500, 1 << 20))
        merge, scanning = (
            HitMerge(unfinished, newest_first=newest_first, memory_bytes=memory_bytes),
            [],
        )
        limit = len(hits) + random.choice((7, 999))
        while not merge.is_done and len(hits) < limit:
            while len(scanning) < 3 and (chunk := merge.next_chunk()):
                one = merge.range_of(chunk)
                response = logs[one.number].scan(
                    lambda: random.random() < 0.03,
                    partition=one.number,
                    start_offset=chunk.start_offset,
                    end_offset=chunk.end_offset,
                    query=query.text,
                    since_ms=since_ms,
                    until_ms=until_ms,
                    newest_first=newest_first,
                    after=one.after and one.after._asdict(),
                    hits_max=random.choice((1, 5, 999)),
                    may_omit_hits=random.random() < 0.5,
                )
                scanning.append((chunk, response))
            if scanning:
                merge.scanned(*scanning.pop(random.randrange(len(scanning))))
            merge.take(page := HitPage(random.randint(1, 5), random.choice((1, 1 << 20))))
            hits += page.hits
            merge.note_progress()
    expected = [
        (record[1], number, record[0])
        for number, log in enumerate(logs)
        for record in log.records
        if query.matches(record) and since_ms <= record[1] < until_ms
    ]
    found = [(one.record.timestamp_ms, one.record.partition, one.record.offset) for one in hits]
    assert found == sorted(expected, reverse=newest_first), query.text


def test_a_payload_that_splits_a_column_into_several_fields_is_searched():
    values = [b"a", b"b", b"needle", b"c", b"d"]
    ends = [end.to_bytes(4, "little") for end in accumulate(map(len, values))]
    payload = b"".join(b"\x25" + end for end in ends) + b"\x2a\x0a" + b"".join(values)
    batch = build_batch(payload, record_count=5, base_timestamp_ms=1, max_timestamp_ms=1)
    request = pb.SearchSpanRequest(end_offset=5, query="needle", **ALL)
    data = framed(placed_like(batch, parse_header(batch)))
    [hit] = scan(BatchSource(data), request, is_late=bool).hits
    assert (hit.record.offset, hit.record.value) == (2, b"needle")


def test_kafka_records_keep_their_timestamps_whatever_the_size_of_their_numbers():
    deltas_ms = [
        sign * (1 << bits) - less for bits in range(36) for sign in (1, -1) for less in (1, 0)
    ]
    records = [
        (offset, NOW_MS + delta_ms, None, b"x" * (1, 100, 9000)[offset % 3], [])
        for offset, delta_ms in enumerate(deltas_ms)
    ]
    request = pb.SearchSpanRequest(end_offset=len(records), **ALL)
    data = framed(stored_kafka_batch(records))
    hits = scan(BatchSource(data), request, is_late=bool).hits
    assert sorted(map(record_of, hits)) == records


def test_counts_are_grouped_by_field_and_time_bucket():
    log = StoredLog(Random(1))
    counting = {"fields": ["key"], "interval_ms": 20, "origin_ms": NOW_MS + 5}
    response = log.scan(counts={"counting": counting, "groups_max": 1 << 30})
    expected = Counter(
        (NOW_MS + 5 + (one[1] - NOW_MS - 5) // 20 * 20, "".join(field_of(one, "key")))
        for one in log.records
    )
    assert {
        (one.bucket_start_ms, *map(as_written, one.values)): one.count
        for one in response.counts.groups
    } == expected
    assert not response.hits


def test_levels_are_counted_under_their_usual_names():
    asked = {"counting": {"fields": ["level"]}, "groups_max": 1 << 30}
    counts = StoredLog(Random(1)).scan(query="level=*", counts=asked).counts.groups
    known = {"DEBUG", "INFO", "WARNING", "ERROR", "CRITICAL"}
    assert {one.values[0] for one in counts} == {*known, "AUDIT", "Fehler", "Level 42"}


@pytest.mark.parametrize("position", [20, 110, -1])
def test_corruption_is_detected_even_where_it_hides_no_hit(position):
    log = StoredLog(Random(1), batches=1)
    batch = bytearray(log.batches[0])
    batch[position] ^= 1
    request = pb.SearchSpanRequest(end_offset=log.end, query="absent", **ALL)
    with pytest.raises(CorruptBatchError):
        scan(BatchSource(framed(bytes(batch))), request, is_late=bool)


@pytest.mark.parametrize("newest_first", [False, True])
@pytest.mark.parametrize("corrupt", range(3))
def test_corruption_that_hides_a_hit_in_a_large_batch_is_detected(corrupt, newest_first):
    value = b"deadlock" + b"." * 100_000
    batches = [stored_batch([(offset, NOW_MS, None, value, [])]) for offset in range(3)]
    batches[corrupt] = batches[corrupt].replace(b"deadlock", b"deadlick")
    request = pb.SearchSpanRequest(end_offset=3, query="deadlock", newest_first=newest_first, **ALL)
    with pytest.raises(CorruptBatchError):
        scan(BatchSource(framed(*batches)), request, is_late=bool)


def test_a_batch_that_cannot_be_decoded_is_reported_and_the_others_are_searched():
    log = StoredLog(Random(1), batches=2)
    like = parse_header(log.batches[0])
    times = {"base_timestamp_ms": NOW_MS, "max_timestamp_ms": NOW_MS}
    count = like.last_offset_delta + 1
    log.batches[0] = placed_like(
        build_batch(b"junk", record_count=count, attributes=4, **times), like
    )
    response = log.scan()
    assert response.error == errors_pb2.ERROR_REASON_CORRUPT_BATCH
    assert "offset 0 cannot be decoded" in response.message
    assert len(response.hits) == parse_header(log.batches[1]).record_count


def test_a_hit_that_fits_into_no_response_is_reported_and_the_others_are_returned():
    values = (b"before", b"x" * (16 * 1024 * 1024 - 1000), b"after")
    records = [(offset, NOW_MS, None, value, []) for offset, value in enumerate(values)]
    data = framed(stored_batch(records, codec=CODEC_NUMBERS["zstd"]))
    request = pb.SearchSpanRequest(end_offset=3, **ALL)
    response = scan(BatchSource(data), request, is_late=lambda: False)
    assert [hit.record.offset for hit in response.hits] == [0, 2]
    assert response.error == errors_pb2.ERROR_REASON_REQUEST_TOO_LARGE
    assert "offset 1" in response.message


def test_a_query_that_the_leader_cannot_parse_is_reported():
    response = StoredLog(Random(1), batches=1).scan(query="(a")
    assert response.error == errors_pb2.ERROR_REASON_INVALID_REQUEST


def scan_nested(depth, query):
    line = b'{"x":' + b"[" * depth + b'"inner"' + b"]" * depth + b',"level":"error"}'
    data = framed(stored_batch([(0, NOW_MS, None, line, [])]))
    request = pb.SearchSpanRequest(end_offset=1, query=query, **ALL)
    return scan(BatchSource(data), request, is_late=bool)


def test_a_deeply_nested_line_is_found_by_its_fields():
    response = scan_nested(2_000, "level=error x=inner")
    assert (len(response.hits), response.message) == (1, "")


def test_a_line_that_is_nested_too_deeply_to_parse_is_reported():
    response = scan_nested(200_000, "level=error")
    assert response.error == errors_pb2.ERROR_REASON_REQUEST_TOO_LARGE
    assert "offset 0 was searched as plain text" in response.message


def test_a_hit_that_is_too_large_with_its_fields_is_returned_without_them():
    value = b'{"message": "%s"}' % (b"x" * (8 << 20))
    data = framed(stored_batch([(0, NOW_MS, None, value, [])]))
    request = pb.SearchSpanRequest(end_offset=1, hits={"interpret": True}, **ALL)
    (hit,) = scan(BatchSource(data), request, is_late=bool).hits
    assert (hit.record.value == value, hit.HasField("line")) == (True, False)
