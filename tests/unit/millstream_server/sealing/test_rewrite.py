"""Sealing, merging and trimming preserve the records, and the state that followers derive."""

import struct
from random import Random

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from msgspec.structs import replace

from millstream.record import UnsupportedCodecError, encode_records, parse_header
from millstream.record.batch import ATTRIBUTE_KAFKA, ATTRIBUTE_TRANSACTIONAL
from millstream.record.compression import ZSTD
from millstream.record.wire import RawRecords
from millstream_server.archive.broker.rules.outlines import batches_below
from millstream_server.sealing.parquet.writer import SealedFileWriter
from millstream_server.sealing.worker import column_choice, row_output
from millstream_server.storage.batches import kafka_records
from millstream_server.storage.batches.aborted_batches import AbortedBatches
from millstream_server.storage.batches.compacted_batches import (
    from_offset,
    is_joined,
    may_hide_marker,
)
from millstream_server.storage.batches.converted_batches import to_kafka
from millstream_server.storage.batches.kafka_batches import unwrap
from millstream_server.storage.model.config import BATCH_BYTES_MAX
from millstream_server.storage.model.follower import take_frames
from millstream_server.storage.sealed.jobs import UnsealJob, VerifyJob
from tests.fakes.kafka_batches import read_by_kafka
from tests.fakes.sealed_files import NOW_MS, Batches, Disk, random_batches, replayed, rows_in
from tests.fakes.stored_batches import covered, framed

pytestmark = pytest.mark.slow

SEEDS = range(12)
MIB = 1024 * 1024


def committed(batches):
    aborted = AbortedBatches(replayed(batches).aborted)
    return [batch for batch in batches if not aborted.transaction_of(parse_header(batch))]


def sealed_in_steps(random, batches, by_append, start_offset=0):
    """Seal some parts of a log, and then merge all parts."""
    disk = Disk(
        log_append_time=by_append,
        aborted=(*replayed(batches).aborted,),
        group_bytes=random.choice([4000, 15_000, MIB]),
    )
    parts = disk.divided(batches, sorted(random.sample(range(1, len(batches)), 3)))
    parts = [disk.rewrite(part) if random.random() < 0.7 else part for part in parts]
    return disk, disk.rewrite(*parts, start_offset=start_offset)


def log_lines(count):
    random = Random(1)
    line = b'{"level":"%s","status":%d,"trace_id":"%032x","message":"request handled"}'
    return [
        line % (random.choice([b"info", b"error"]), 200 + index % 3, random.getrandbits(128))
        for index in range(count)
    ]


@pytest.mark.parametrize("is_trimmed", [False, True])
@pytest.mark.parametrize("seed", SEEDS)
def test_rebuilt_batches_and_rows_have_exactly_the_original_records(seed, is_trimmed):
    random, by_append = Random(seed), seed % 3 == 0
    batches = random_batches(random)
    start = random.randrange(batches.end_offset) if is_trimmed else 0
    disk, source = sealed_in_steps(random, batches, by_append, start)
    rebuilt = disk.filled(source)

    def expected(originals):
        return [row for row in rows_in(originals, by_append) if row["offset"] >= start]

    assert take_frames(framed(*rebuilt), 0, None)[-1].end_offset == batches.end_offset
    assert rows_in(rebuilt, by_append) == expected(batches)
    assert rows_in(committed(rebuilt), by_append) == expected(committed(batches))
    assert disk.rows(source, list(rows_in(batches)[0])) == expected(committed(batches))
    assert not disk.run(VerifyJob(source.paths)).needs_refresh
    for (_, old), (_, new) in zip(
        replayed(batches).producers, replayed(rebuilt).producers, strict=True
    ):
        assert [batch.last_sequence for batch in new.batches[-1:]] == [
            batch.last_sequence for batch in old.batches[-1:]
        ]


@pytest.mark.parametrize("seed", SEEDS)
def test_a_follower_that_continues_at_any_original_batch_reaches_the_leaders_state(seed):
    random = Random(-seed - 100)
    batches = random_batches(random)
    disk, source = sealed_in_steps(random, batches, seed % 2 == 0)
    rebuilt, leader = disk.filled(source), replayed(batches)
    starts = [parse_header(batch).base_offset for batch in batches]
    assert {parse_header(batch).base_offset for batch in rebuilt} <= set(starts)
    assert replayed(disk.outline(source)).producers == leader.producers
    for known, offset in enumerate(starts):
        rest = [batch for batch in rebuilt if parse_header(batch).next_offset > offset]
        if (header := parse_header(rest[0])).base_offset < offset:
            assert is_joined(header)
            rest[0] = from_offset(rest[0], header, offset)
        follower = replayed(batches[:known] + rest)
        assert follower.producers == leader.producers
        assert list(follower.aborted) == list(leader.aborted)


def test_a_placeholder_cannot_be_decoded_as_records():
    disk = Disk()
    with pytest.raises(UnsupportedCodecError):
        rows_in(disk.outline(disk.seal(Batches().add([b"line"]))))


@pytest.mark.sampled
@pytest.mark.parametrize("by_append", [False, True])
def test_a_trickle_from_many_producers_ends_up_as_compact_as_a_bulk_load(by_append):
    lines, bulk, trickle = log_lines(6000), Batches(), Batches()
    bulk.add(lines, deltas_ms=range(0, 50 * len(lines), 50))
    for index, line in enumerate(lines):
        trickle.append_ms = time_ms = NOW_MS + 50 * index
        sequence, producer = divmod(index, 20)
        trickle.add(
            [line], base_timestamp_ms=time_ms, producer_id=1 + producer, base_sequence=sequence
        )
    disk = Disk(log_append_time=by_append)
    merged = disk.rewrite(*map(disk.rewrite, disk.divided(trickle, range(1000, 6000, 1000))))
    assert len(disk.outline(merged)) < 5 * 20 + 10
    older = disk.rewrite(merged, superseded_producers=frozenset(range(1, 21)))
    assert sum(map(len, disk.contents(older))) < 1.02 * sum(
        map(len, disk.contents(disk.seal(bulk)))
    )
    assert rows_in(disk.filled(older), by_append) == rows_in(trickle, by_append)
    for header in map(parse_header, disk.filled(older)):
        assert 0 <= header.append_timestamp_ms - (NOW_MS + 50 * header.base_offset) < 1000


@pytest.mark.sampled
@pytest.mark.parametrize("attributes", [0, ZSTD, ATTRIBUTE_KAFKA, ATTRIBUTE_KAFKA | ZSTD])
@pytest.mark.parametrize("size", [3 * MIB, BATCH_BYTES_MAX - 200])
def test_a_large_batch_does_not_grow(attributes, size):
    batches = Batches().add([b"a"]).add([b"x" * size], attributes=attributes).add([b"b"])
    disk = Disk()
    source = disk.seal(batches)
    assert disk.filled(source)[1] == batches[1]
    assert disk.rows(source, ["length"]) == [{"length": length} for length in (1, size, 1)]


def test_kafka_clients_read_rebuilt_batches_of_both_formats():
    batches = Batches()
    for delta_ms in (5, 10**12):
        headers = [[], [("a", None), ("a", b"")], []]
        batches.add([b"a", None, b""], None, [0, delta_ms, 1], headers, attributes=ATTRIBUTE_KAFKA)
    disk, expected = Disk(), read_by_kafka(unwrap(framed(*batches), False))
    columnar, kafka = disk.filled(disk.seal(batches))
    [part] = to_kafka(columnar, parse_header(columnar), log_append_time=False)
    assert read_by_kafka([part.data, *unwrap(framed(kafka), False)]) == expected
    rest = disk.filled(disk.seal(batches, start_offset=4))[-1]
    assert read_by_kafka(unwrap(framed(rest), False)) == expected[4:]


def test_a_malformed_kafka_record_keeps_its_bytes_and_is_searchable():
    payload = kafka_records.encode([(0, 0, None, b"fine", ())]) + b"\x0cbroken"
    batches, disk = Batches().add_payload(payload, 2, attributes=ATTRIBUTE_KAFKA), Disk()
    source = disk.rewrite(disk.seal(batches))
    assert disk.filled(source) == batches
    assert disk.rows(source, ["value"]) == [{"value": b"fine"}, {"value": b"broken"}]
    source = disk.rewrite(source, start_offset=1)
    assert rows_in(disk.filled(source)) == rows_in(batches)[1:]
    assert disk.rows(source, ["value"]) == [{"value": b"broken"}]


def columns_with(**numbers):
    records = RawRecords.FromString(encode_records([b"a", b"b", b"c"]))
    for name, column in numbers.items():
        setattr(records, name, struct.pack(f"<{len(column)}I", *column))
    return records.SerializeToString()


UNDECODABLE = {
    "not Protobuf": lambda: b"\xff\xff",
    "descending ends": lambda: columns_with(value_ends=[9, 1, 3]),
    "null with content": lambda: columns_with(null_values=[1]),
    "null out of range": lambda: columns_with(null_values=[3]),
    "repeated offset": lambda: columns_with(offset_deltas=[0, 1, 1]),
    "offset out of range": lambda: columns_with(offset_deltas=[0, 1, 3]),
    "too large uncompressed": lambda: encode_records([bytes(6 * MIB)] * 3),
}


@pytest.mark.parametrize("fault", UNDECODABLE)
def test_an_undecodable_batch_stays_unchanged_and_is_listed_in_the_manifest(fault):
    batches = Batches().add([b"a"]).add_payload(UNDECODABLE[fault](), 3, attributes=ZSTD)
    disk = Disk()
    source = disk.rewrite(disk.seal(batches.add([b"b"])))
    assert disk.filled(source)[1] == batches[1]
    assert disk.rows(source, ["offset"]) == [{"offset": 0}, {"offset": 4}]
    [listed] = disk.open(source).manifest.undecodable
    assert (listed.base_offset, listed.next_offset) == (1, 4)
    assert not disk.open(disk.rewrite(source, start_offset=4)).manifest.undecodable


@pytest.mark.sampled
@pytest.mark.parametrize("is_sealed", [False, True])
@pytest.mark.parametrize("is_committed", [False, True])
@pytest.mark.parametrize("attributes", [0, ATTRIBUTE_KAFKA])
def test_the_files_of_a_trim_do_not_depend_on_the_removed_records(
    attributes, is_committed, is_sealed
):
    def trimmed_files(secret):
        line, kept = b'{"service":"%s","%s":1}' % (secret, secret), log_lines(300)
        batches = Batches().add(
            [line] * 100 + kept,
            keys=[secret] * 100 + [b"key"] * 300,
            headers=[[(secret.decode(), secret)]] * 100 + [[]] * 300,
            attributes=attributes | ATTRIBUTE_TRANSACTIONAL,
            producer_id=1,
        )
        batches.add_marker(1, committed=is_committed).add(kept)
        disk = Disk(aborted=(*replayed(batches).aborted,), group_bytes=15_000)
        source = disk.seal(batches) if is_sealed else disk.plain(batches)
        return disk.contents(disk.rewrite(source, start_offset=100))

    assert trimmed_files(b"hunter2") == trimmed_files(b"letmein")


def test_a_segment_without_committed_records_is_a_parquet_file_without_rows():
    disk = Disk()
    source = disk.rewrite(disk.seal(Batches().add([b"a", b"b"]), start_offset=2))
    assert covered(disk.filled(source)) == (0, 2)
    assert pq.read_metadata(pa.BufferReader(disk.contents(source)[1])).num_rows == 0
    assert not disk.run(VerifyJob(source.paths)).needs_refresh


def test_a_rewrite_drops_the_rows_that_a_truncation_left_behind():
    disk = Disk()
    source = disk.seal(Batches().add([b"kept"]).add([b"stale"]))
    disk.files.damage(source.paths.outline, framed(disk.outline(source)[0]))
    later = disk.plain(Batches().add([b"kept"]).add([b"new"])[1:])
    merged = disk.rewrite(replace(source, end_offset=1), later)
    assert disk.rows(merged, ["value"]) == [{"value": b"kept"}, {"value": b"new"}]


def test_a_merge_does_not_parse_full_row_groups_again(monkeypatch):
    disk, batches = Disk(group_bytes=20_000), Batches().add(log_lines(420)).add(log_lines(420))
    parts = [disk.rewrite(part) for part in disk.divided(batches, [1])]
    monkeypatch.delattr(row_output, "ParsedLines")
    monkeypatch.delattr(column_choice, "sample_lines")
    merged, names = disk.rewrite(*parts), ["level", "status", "nanos", "value"]
    assert disk.rows(merged, names) == disk.rows(parts[0], names) + disk.rows(parts[1], names)


def test_copying_row_groups_gives_the_same_files_as_writing_them_again(monkeypatch):
    disk, batches = Disk(group_bytes=20_000), Batches()
    for line_count in (4200, 9, 840, 420, 9):
        batches.add(log_lines(line_count))
    parts = [disk.rewrite(part) for part in disk.divided(batches, [1, 2, 3, 4])]
    copies, copy = [], SealedFileWriter.copy
    monkeypatch.setattr(SealedFileWriter, "copy", lambda *args: copies.append(copy(*args)))
    merged = disk.rewrite(*parts)
    assert 15 < len(copies) < len(disk.open(merged).groups)
    monkeypatch.setattr(SealedFileWriter, "can_copy", lambda *_: False)
    assert disk.contents(merged) == disk.contents(disk.rewrite(*parts))


def test_a_merge_fills_the_columns_that_only_some_sources_have():
    batches = Batches().add(log_lines(300)).add([b'{"region":"eu","message":"hello"}'] * 300)
    disk = Disk(group_bytes=20_000)
    merged = disk.rewrite(*map(disk.rewrite, disk.divided(batches, [1])))
    rows = disk.rows(merged, ["status", "region"])
    assert rows[299:301] == [{"status": 202, "region": None}, {"status": None, "region": "eu"}]


@pytest.mark.parametrize("fault", ["missing index", "corrupt index", "other parser"])
def test_a_rewrite_refreshes_what_is_derived_from_the_lines(fault, monkeypatch):
    disk, batches = Disk(group_bytes=20_000), Batches().add(log_lines(400))
    with monkeypatch.context() as patch:
        if fault == "other parser":
            patch.setattr(row_output, "PARSER_VERSION", -1)
        source = disk.seal(batches)
    if fault == "missing index":
        disk.files.remove(source.paths.index)
    elif fault == "corrupt index":
        disk.files.corrupt(source.paths.index, 2000, 1, cached=False)
    assert disk.run(VerifyJob(source.paths)).needs_refresh
    refreshed = disk.rewrite(source)
    assert not disk.run(VerifyJob(refreshed.paths)).needs_refresh
    assert disk.contents(refreshed)[:2] == disk.contents(disk.seal(batches))[:2]


def test_an_unsealed_segment_has_the_rebuilt_batches():
    disk = Disk()
    source = disk.seal(random_batches(Random(1)))
    result = disk.run(UnsealJob(source, "/plain"))
    assert disk.files.content("/plain") == framed(*disk.filled(source))
    assert disk.files.durable_size("/plain") == result.size_bytes


def sampled_batches(random, batch_count):
    """Return the batches of one producer, as a policy that keeps a third of the lines left them."""
    batches = Batches()
    for line in log_lines(batch_count):
        batches.append_ms += random.choice([0, 5, 700])
        size = random.choice([1, 1, 4])
        kept = [index for index in range(size) if random.random() < 1 / 3]
        fields = {"producer_id": 1, "base_sequence": batches.end_offset}
        batches.add(
            [line] * len(kept),
            offset_deltas=kept if 0 < len(kept) < size else None,
            last_offset_delta=size - 1,
            **fields,
        )
    return batches


@pytest.mark.parametrize("by_append", [False, True])
def test_batches_with_gaps_merge_and_are_rebuilt_at_their_original_offsets(by_append):
    batches, disk = sampled_batches(Random(1), 2000), Disk(log_append_time=by_append)
    source = disk.rewrite(*map(disk.rewrite, disk.divided(batches, [700, 1500])))
    rebuilt = disk.filled(source)
    assert len(disk.outline(source)) < 15
    assert len(disk.contents(source)[0]) < 2 * len(batches)
    assert rows_in(rebuilt, by_append) == rows_in(batches, by_append)
    assert covered(rebuilt) == (0, batches.end_offset)
    assert {parse_header(one).base_offset for one in rebuilt} <= {
        parse_header(one).base_offset for one in batches
    }
    assert replayed(rebuilt).producers == replayed(batches).producers


def test_only_the_gaps_of_compaction_make_a_follower_suspect_a_removed_marker():
    disk = Disk()
    for batch in disk.filled(disk.seal(sampled_batches(Random(3), 100))):
        header = parse_header(batch)
        assert not may_hide_marker(header)
        if is_joined(header):
            assert not may_hide_marker(parse_header(from_offset(batch, header, header.last_offset)))
    compacted = Batches().add([b"first"]).add([b"second"])
    compacted.add([b"kept"], offset_deltas=[1], last_offset_delta=1, producer_epoch=1)
    assert may_hide_marker(parse_header(compacted[-1]))
    source = disk.rewrite(disk.seal(compacted.add([b"last"])))
    assert may_hide_marker(parse_header(disk.filled(source)[-1]))


def test_an_archived_segment_can_end_at_any_original_batch():
    batches, disk = sampled_batches(Random(4), 30), Disk()
    source = disk.seal(batches)
    outline = [(batch, parse_header(batch)) for batch in disk.outline(source)]
    for count, batch in enumerate(batches, 1):
        end_offset = parse_header(batch).next_offset
        paths = replace(source.paths, outline=f"/shortened-{count}")
        shortened = framed(*batches_below(outline, end_offset))
        disk.files.open(paths.outline, create=True).write(0, [shortened])
        rebuilt = disk.filled(disk.rewrite(replace(source, paths=paths, end_offset=end_offset)))
        assert covered(rebuilt) == (0, end_offset)
        assert rows_in(rebuilt) == rows_in(batches[:count])
