"""A job detects corruption, names the right file, and leaves nothing behind when it fails."""

import errno
import weakref
from itertools import count
from random import Random

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from msgspec.structs import astuple

from millstream_server.runtime.system.cache_budget import CacheBudget
from millstream_server.sealing.parquet import footer, writer
from millstream_server.sealing.parquet.encoding import value_file
from millstream_server.sealing.parquet.layout import to_stored
from millstream_server.sealing.parquet.reader import ReadCache, SealedFile
from millstream_server.sealing.worker.files import job_files
from millstream_server.storage.sealed import manifest
from millstream_server.storage.sealed.jobs import Failed, FailureKind, Rewritten, VerifyJob
from tests.fakes.memory_files import Fault
from tests.fakes.sealed_files import Batches, Disk, random_batches, rows_in
from tests.fakes.stored_batches import framed

pytestmark = pytest.mark.slow

BATCHES = Batches().add([b"level=info a", b"\xff"], [b"k", None], [0, 4], [[("h", b"v")], []])
BATCHES.add([b"level=warn b"])


def failure(result):
    assert isinstance(result, Failed), result
    return result.kind, result.path


def flips(disk, path):
    """Corrupt one byte of a file after another."""
    random, original = Random(1), disk.files.content(path)
    for position in range(len(original)):
        changed = bytearray(original)
        changed[position] ^= 1 << random.randrange(8)
        disk.files.damage(path, changed)
        yield position


@pytest.mark.sampled
@pytest.mark.parametrize("kind", ["outline", "parquet"])
def test_any_flipped_byte_is_detected_and_never_yields_other_records(kind):
    disk = Disk()
    source = disk.seal(BATCHES)
    path, intact = getattr(source.paths, kind), disk.run(disk.fill_job(source))
    for position in flips(disk, path):
        assert failure(disk.run(VerifyJob(source.paths))) == (FailureKind.CORRUPT, path), position
        result = disk.run(disk.fill_job(source))
        assert result == intact or result.kind is FailureKind.CORRUPT, position


def test_the_checksums_of_pyarrow_alone_miss_a_wrong_row_count_in_a_page_header():
    """This is why ``SealedFile`` verifies column chunks itself."""
    file = value_file([pa.array(["a", "b", "c"])], level=1)
    three_rows, two_rows = b"\x1c\x15\x06", b"\x1c\x15\x04"  # The start of a DataPageHeader
    corrupt = pa.BufferReader(file.replace(three_rows, two_rows, 1))
    table = pq.ParquetFile(corrupt, page_checksum_verification=True).read()
    assert table["value"].to_pylist() == ["a", "b"]


def test_a_corrupt_plain_segment_is_never_sealed():
    disk = Disk()
    source = disk.plain(BATCHES)
    for position in flips(disk, source.path):
        assert failure(disk.run(disk.job(source))) == (FailureKind.CORRUPT, source.path), position
        assert disk.files.paths() == [source.path]


def test_a_truncated_or_foreign_parquet_file_is_corrupt():
    disk = Disk()
    source = disk.seal(BATCHES)
    own, foreign = disk.contents(source)[1], disk.contents(disk.seal(BATCHES[:1]))[1]
    for content in (b"", own[:7], own[:-1], own[100:], foreign):
        disk.files.damage(source.paths.parquet, content)
        for job in (VerifyJob(source.paths), disk.fill_job(source), disk.job(source)):
            assert failure(disk.run(job)) == (FailureKind.CORRUPT, source.paths.parquet)


def test_an_outline_that_lacks_its_last_batch_is_not_merged():
    disk = Disk()
    source = disk.seal(BATCHES)
    disk.files.damage(source.paths.outline, framed(*disk.outline(source)[:-1]))
    assert failure(disk.run(disk.job(source))) == (FailureKind.CORRUPT, source.paths.outline)


def test_a_newer_format_is_not_reported_as_corruption(monkeypatch):
    disk = Disk()
    with monkeypatch.context() as patch:
        patch.setattr(manifest, "FORMAT_VERSION", manifest.FORMAT_VERSION + 1)
        patch.setattr(writer, "PAGES_FORMAT_VERSION", manifest.FORMAT_VERSION)
        source = disk.seal(BATCHES)
    assert disk.run(disk.fill_job(source)).kind is FailureKind.NEWER_FORMAT


def test_verifying_in_steps_reads_every_row_group():
    disk = Disk(group_bytes=4000)
    source = disk.seal(random_batches(Random(1)))
    groups = range(len(disk.open(source).groups))
    steps = [disk.run(VerifyJob(source.paths, group, 1)) for group in groups]
    assert [step.next_group for step in steps] == [*groups[1:], None]
    assert sum(step.read_bytes for step in steps) == disk.run(VerifyJob(source.paths)).read_bytes


@pytest.mark.parametrize("operation", ["open", "write", "sync"])
def test_a_full_disk_fails_a_rewrite_at_any_step_and_leaves_no_file(operation, monkeypatch):
    monkeypatch.setattr(job_files, "_WRITE_BYTES", 100)
    disk = Disk()
    job = disk.job(disk.seal(BATCHES[:1]), disk.plain(BATCHES[1:]))
    before, targets = disk.files.paths(), job.target.outline.replace("outline", "*")
    for skip in count():
        disk.files.faults = [Fault(operation, targets, errno.ENOSPC, skip=skip)]
        if isinstance(result := disk.run(job), Rewritten):
            break
        assert result.kind is FailureKind.DISK_FULL
        assert result.path in astuple(job.target)
        assert disk.files.paths() == before
    assert skip >= 3
    assert tuple(map(disk.files.durable_size, astuple(job.target))) == astuple(result)[:3]


def test_a_rewrite_syncs_in_steps(monkeypatch):
    monkeypatch.setattr(job_files, "_SYNC_BYTES", 10_000)
    disk = Disk()
    source = disk.seal(Batches().add([Random(1).randbytes(100_000)]))
    assert disk.files.operations.count(("sync", source.paths.parquet)) >= 10


@pytest.mark.parametrize("part", ["key", "headers"])
def test_a_rewrite_fails_if_its_records_do_not_read_back(part, monkeypatch):
    def other_stored(records, lines, *args):
        if part == "headers":
            return to_stored(
                records._replace(headers=records.headers.take([0, 0, 1])), lines, *args
            )
        return to_stored(records, lines._replace(keys=pa.array([b"k", b"", None])), *args)

    monkeypatch.setattr(writer, "to_stored", other_stored)
    disk = Disk()
    job = disk.job(disk.plain(BATCHES))
    assert failure(disk.run(job)) == (FailureKind.BAD_OUTPUT, job.target.parquet)
    assert disk.files.paths() == [job.sources[0].path]


def test_a_merge_never_copies_a_corrupt_row_group():
    disk = Disk(group_bytes=32)
    source = disk.seal(BATCHES[1:])
    group_bytes = sum(map(len, disk.open(source).read_all_chunks(0)))
    for position in range(len(manifest.MAGIC), group_bytes, 37):
        source = disk.seal(BATCHES[1:])
        disk.files.corrupt(source.paths.parquet, position, 1, cached=False)
        assert failure(disk.run(disk.job(source))) == (FailureKind.CORRUPT, source.paths.parquet)


def test_a_merge_fails_if_its_footer_misplaces_a_copied_row_group(monkeypatch):
    disk = Disk(group_bytes=32)
    job = disk.job(*map(disk.rewrite, disk.divided(BATCHES, [1])))
    monkeypatch.setattr(footer, "_move", lambda *_: None)
    assert failure(disk.run(job)) == (FailureKind.BAD_OUTPUT, job.target.parquet)


def test_the_cache_serves_neither_a_replaced_nor_a_deleted_file():
    disk, cache = Disk(), ReadCache()
    source, other = (disk.seal(Batches().add([value])) for value in (b"old", b"new"))
    assert rows_in(disk.filled(source, cache))[0]["value"] == b"old"
    disk.files.rename(other.paths.parquet, source.paths.parquet)
    assert rows_in(disk.filled(source, cache))[0]["value"] == b"new"
    disk.files.remove(source.paths.parquet)
    assert disk.run(disk.fill_job(source), cache).kind is FailureKind.MISSING


def test_the_cache_keeps_the_metadata_of_a_footer_that_it_has_dropped():
    disk, cache = Disk(), ReadCache(CacheBudget(10_000))
    file = disk.files.open(disk.seal(Batches().add([b"line"])).paths.parquet, read_only=True)
    first, second = (SealedFile(file, cache).metadata for _ in range(2))
    assert not cache.footers.size_bytes
    assert second is first


def test_the_cache_stays_within_its_limits():
    disk, cache = Disk(), ReadCache(CacheBudget(500_000))
    for number in range(10):
        disk.filled(disk.seal(Batches().add([b"%d" % number * 60_000])), cache)
        assert 0 < cache.footers.size_bytes <= 500_000 - cache.rows.size_bytes
        assert 0 < cache.rows.size_bytes < 400_000


def test_an_evicted_footer_is_freed_without_the_cycle_collector():
    disk = Disk()
    file = disk.files.open(disk.seal(Batches().add([b"line"])).paths.parquet, read_only=True)
    sealed = SealedFile(file, ReadCache(CacheBudget(0)))
    assert sealed.stored_schema
    footer = weakref.ref(sealed._footer.parquet.metadata)
    del sealed
    assert footer() is None
