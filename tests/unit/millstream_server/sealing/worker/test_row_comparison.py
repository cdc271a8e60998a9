"""A follower's worker adopts another replica's Parquet file only if it has the same records."""

from random import Random

import pyarrow as pa
import pytest
from msgspec.structs import replace

from millstream_server.sealing.parquet import pages, writer
from millstream_server.sealing.rows import from_batches, schema
from millstream_server.storage.model.erased_offsets import ErasedOffsets
from millstream_server.storage.sealed.jobs import (
    Failed,
    FailureKind,
    Rewritten,
    SealedSource,
    VerifyJob,
)
from millstream_server.storage.sealed.manifest import (
    PAGE,
    ParquetManifest,
    UndecodableBatch,
)
from tests.fakes.sealed_files import NOW_MS, Batches, Disk, random_batches, replayed
from tests.fakes.stored_segments import golden

pytestmark = pytest.mark.slow

LINES = [b"level=info request=%d" % number for number in range(8)]
HEADERS = [[("app", b"shop")]] * len(LINES)
BATCHES = Batches().add(LINES, keys=LINES, headers=HEADERS).add(LINES, deltas_ms=range(len(LINES)))


def copy_job(disk, offered, *sources, **options):
    """Return the job of a follower that has downloaded the files of ``offered``."""
    job = disk.job(*sources, has_copy=True, **options)
    _, parquet, index = disk.contents(offered)
    disk.files.open(job.target.parquet, create=True).write(0, [parquet])
    disk.files.open(job.target.index, create=True).write(0, [index])
    return job


def adopted(disk, offered, *sources, **options):
    job = copy_job(disk, offered, *sources, **options)
    result = disk.run(job)
    assert isinstance(result, Rewritten), result
    copy = SealedSource(job.target, offered.base_offset, offered.end_offset)
    sizes = [result.outline_bytes, result.parquet_bytes, result.index_bytes]
    assert sizes == [*map(len, disk.contents(copy))]
    return copy


def rejection(disk, job):
    """Return the reason. A failure that blamed a source would take the replica offline."""
    result = disk.run(job)
    assert isinstance(result, Failed), result
    assert result.kind is FailureKind.BAD_OUTPUT
    assert result.path == job.target.parquet
    assert not disk.files.exists(job.target.outline)
    return result.message


def rejection_of(disk, offered, **options):
    """Offer a file to a follower that would seal ``BATCHES``, and to one that would merge them."""
    parts = disk.divided(BATCHES, [1])
    rejection(disk, copy_job(disk, offered, *map(disk.rewrite, parts), **options))
    return rejection(disk, copy_job(disk, offered, *parts, **options))


@pytest.mark.parametrize("seed", range(6))
def test_a_follower_ends_with_the_leaders_files_whatever_its_own_segments_are(seed):
    random = Random(seed)
    batches = random_batches(random).add_payload(b"\xff undecodable", 3).add(LINES)
    disk = Disk(log_append_time=seed % 3 == 0, aborted=(*replayed(batches).aborted,))
    start_offset = random.randrange(batches.end_offset // 2) if seed % 2 else 0
    offered = disk.rewrite(disk.plain(batches), group_bytes=4000, start_offset=start_offset)
    assert len(disk.open(offered).groups) > 1
    assert disk.open(offered).manifest.undecodable
    parts = disk.divided(batches, sorted(random.sample(range(1, len(batches)), 3)))
    parts[::2] = [disk.rewrite(part, group_bytes=2000) for part in parts[::2]]
    copy = adopted(disk, offered, *parts, group_bytes=2000, start_offset=start_offset)
    assert disk.contents(copy)[1:] == disk.contents(offered)[1:]
    assert disk.filled(copy) == disk.filled(disk.rewrite(*parts, start_offset=start_offset))
    assert not disk.run(VerifyJob(copy.paths)).needs_refresh


def test_a_file_without_rows_is_adopted():
    disk = Disk()
    source = disk.plain(Batches().add_payload(b"\xff undecodable", 3))
    offered = disk.rewrite(source)
    assert disk.contents(adopted(disk, offered, source)) == disk.contents(offered)


@pytest.mark.parametrize("offset", [0, 8, 15])
def test_a_file_is_adopted_if_both_replicas_have_erased_the_same_record(offset):
    disk = Disk()
    erased = ErasedOffsets.of_records([(offset, 1)])
    offered = disk.seal(BATCHES, erased=erased)
    parts = [disk.rewrite(part, erased=erased) for part in disk.divided(BATCHES, [1])]
    adopted(disk, offered, *parts)


def test_a_file_with_several_pages_of_values_is_adopted(monkeypatch):
    monkeypatch.setattr(pages, "_PAGE_BYTES", 100)
    disk = Disk()
    offered = disk.seal(BATCHES)
    assert disk.open(offered).groups[0].pages
    adopted(disk, offered, disk.plain(BATCHES))


def with_other_last_item(column):
    *items, last = column.to_pylist()
    if isinstance(last, bool):
        other = not last
    elif isinstance(last, int):
        other = last + 1
    elif isinstance(last, list):
        other = [{"name": b"app", "value": None}]
    else:
        other = b"" if last is None else last.upper()
    return pa.array([*items, other], column.type)


@pytest.mark.parametrize("name", schema.RECORDS.names)
def test_a_file_in_which_one_cell_differs_is_rejected(name, monkeypatch):
    rows_from = from_batches.rows_from

    def corrupt_rows(batches, **options):
        rows = rows_from(batches, **options)
        # The file derives the timestamp from the create time, if the two differ.
        names = [name, schema.CREATE_TIME] if name == schema.TIMESTAMP else [name]
        return rows | {each: with_other_last_item(rows[each]) for each in names}

    disk = Disk()
    with monkeypatch.context() as patch:
        patch.setattr(from_batches, "rows_from", corrupt_rows)
        # A faulty leader's own checks cannot be relied on.
        patch.setattr(writer, "_fingerprint", lambda records: 0)
        patch.setattr("millstream_server.sealing.worker.verify.ExpectedRows.check", lambda *_: None)
        offered = disk.seal(BATCHES)
    assert "differ" in rejection_of(disk, offered)


def test_a_file_with_a_wrong_length_of_a_value_is_rejected(monkeypatch):
    to_stored = writer.to_stored

    def corrupt_columns(*arguments):
        stored, used = to_stored(*arguments)
        return stored | {schema.LENGTH: with_other_last_item(stored[schema.LENGTH])}, used

    disk = Disk()
    with monkeypatch.context() as patch:
        patch.setattr(writer, "to_stored", corrupt_columns)
        offered = disk.seal(BATCHES)
    assert "length" in rejection_of(disk, offered)


@pytest.mark.parametrize("group_bytes", [1, 1 << 20])
@pytest.mark.parametrize("offset", [0, 8, 15])
def test_a_file_that_lacks_a_record_is_rejected(offset, group_bytes):
    disk = Disk()
    erased = ErasedOffsets.of_records([(offset, 1)])
    rejection_of(disk, disk.seal(BATCHES, erased=erased, group_bytes=group_bytes))


@pytest.mark.parametrize("group_bytes", [1, 1 << 20])
@pytest.mark.parametrize("offset", [0, 8, 15])
def test_a_file_from_before_an_erasure_is_rejected(offset, group_bytes):
    disk = Disk()
    offered = disk.seal(BATCHES, group_bytes=group_bytes)
    wiped = disk.rewrite(offered, erased=ErasedOffsets.of_records([(offset, 1)]))
    rejection(disk, copy_job(disk, offered, wiped))


@pytest.mark.parametrize("start_offset", [1, 8, 15])
def test_a_file_from_before_a_trim_is_rejected(start_offset):
    disk = Disk()
    rejection_of(disk, disk.seal(BATCHES), start_offset=start_offset)


def test_a_file_with_truncated_rows_is_rejected():
    disk = Disk()
    job = copy_job(disk, disk.seal(BATCHES), disk.plain(BATCHES[:1]))
    assert "records that this replica lacks" in rejection(disk, job)


def test_a_file_with_the_rows_of_an_aborted_transaction_is_rejected():
    batches = random_batches(Random(1))
    disk = Disk()
    source = disk.plain(batches)
    job = copy_job(disk, disk.rewrite(source), source, aborted=(*replayed(batches).aborted,))
    assert job.aborted
    rejection(disk, job)


def with_other_page(group, field):
    first, *others = PAGE.iter_unpack(group.pages)
    first = [number ^ (place == field) for place, number in enumerate(first)]
    return {"pages": b"".join(PAGE.pack(*page) for page in (first, *others))}


FALSE_ROW_GROUPS = {
    "first offset": lambda group: {"first_offset": 1},
    "next offset": lambda group: {"next_offset": group.next_offset - 1},
    "row count": lambda group: {"row_count": group.row_count - 1},
    "oldest time": lambda group: {"min_sort_ms": NOW_MS + 1},
    "newest time": lambda group: {"max_sort_ms": NOW_MS},
    "leader epoch": lambda group: {"leader_epoch": 2},
    "no keys": lambda group: {"used_columns": group.used_columns - {"key"}},
    "no headers": lambda group: {"used_columns": group.used_columns - {"headers"}},
    "rows of a page": lambda group: with_other_page(group, 0),
    "size of a page": lambda group: with_other_page(group, 1),
    "checksum of a page": lambda group: with_other_page(group, 2),
}


def sealed_with_manifest(disk, monkeypatch, change):
    """Seal ``BATCHES`` with a changed manifest, whose checksum is correct."""
    encode_tail = writer.encode_tail
    with monkeypatch.context() as patch:
        patch.setattr(pages, "_PAGE_BYTES", 100)
        patch.setattr(writer, "_fingerprint", lambda records: 0)
        patch.setattr(writer, "encode_tail", lambda true, *rest: encode_tail(change(true), *rest))
        return disk.seal(BATCHES)


@pytest.mark.parametrize("claim", FALSE_ROW_GROUPS)
def test_a_manifest_that_misdescribes_a_row_group_is_rejected(claim, monkeypatch):
    def change(manifest: ParquetManifest):
        [group] = manifest.groups
        return replace(manifest, groups=(replace(group, **FALSE_ROW_GROUPS[claim](group)),))

    disk = Disk()
    assert "manifest" in rejection_of(disk, sealed_with_manifest(disk, monkeypatch, change))


def test_a_manifest_that_lists_a_valid_batch_as_undecodable_is_rejected(monkeypatch):
    listed = (UndecodableBatch(0, 8, NOW_MS, "invalid"),)
    disk = Disk()
    offered = sealed_with_manifest(disk, monkeypatch, lambda m: replace(m, undecodable=listed))
    assert "undecodable" in rejection_of(disk, offered)


def test_a_file_in_an_earlier_format_is_rejected():
    disk = Disk()
    assert "format 2" in rejection_of(disk, golden(disk, "format-2", 1200))


def flip(disk, path, position):
    content = bytearray(disk.files.content(path))
    content[position] ^= 1
    disk.files.damage(path, content)


def test_a_flipped_bit_in_any_part_of_the_parquet_file_is_detected():
    disk = Disk()
    source = disk.plain(BATCHES)
    offered = disk.rewrite(source)
    [group] = disk.open(offered).groups
    # The magic bytes, each column chunk, the manifest, the footer, its length and the magic bytes.
    for position in (0, *group.chunk_positions, -20, -8, -1):
        job = copy_job(disk, offered, source)
        flip(disk, job.target.parquet, position)
        rejection(disk, job)


def test_a_flipped_bit_in_any_part_of_the_search_index_is_detected():
    disk = Disk()
    source = disk.plain(BATCHES)
    offered = disk.rewrite(source)
    size = len(disk.files.content(offered.paths.index))
    for position in (*range(0, size, size // 20), -1):
        job = copy_job(disk, offered, source)
        flip(disk, job.target.index, position)
        assert "search index" in rejection(disk, job)


def test_a_missing_search_index_and_that_of_another_file_are_rejected():
    disk = Disk()
    source = disk.plain(BATCHES)
    job = copy_job(disk, disk.rewrite(source), source)
    disk.files.damage(job.target.index, disk.contents(disk.seal(BATCHES[:1]))[2])
    assert "search index" in rejection(disk, job)
    disk.files.remove(job.target.index)
    assert "search index" in rejection(disk, job)


def test_the_corruption_of_a_followers_own_file_is_not_blamed_on_the_copy():
    disk = Disk()
    source = disk.plain(BATCHES)
    job = copy_job(disk, disk.rewrite(source), source)
    flip(disk, source.path, -1)
    result = disk.run(job)
    assert (result.kind, result.path) == (FailureKind.CORRUPT, source.path)
