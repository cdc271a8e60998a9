"""A search reads, downloads and decompresses only the pages of values that it needs."""

import os
from base64 import b64encode
from contextlib import closing
from itertools import pairwise
from pathlib import Path
from random import Random

import duckdb
import numpy as np
import polars
import pytest

from millstream_server.runtime.system.production import SystemFiles
from millstream_server.sealing.index.lookup import TextLookup
from millstream_server.sealing.index.reader import SearchIndex
from millstream_server.sealing.parquet import pages
from millstream_server.sealing.parquet.reader import SealedFile
from millstream_server.search.scan.block_cache import BlockCache
from millstream_server.search.scan.sealed.block import SealedBlock
from millstream_server.search.scan.sealed.segment import SearchedSegment, SegmentCache
from millstream_server.search.scan.source import UnreadableError
from millstream_server.storage.model.erased_offsets import ErasedOffsets, ErasedRun
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.sealed_files import Batches, Disk
from tests.fakes.sealed_search import ArchivedLog, SealedLog, UnsealedLog
from tests.fakes.search_index import UNCERTAIN, broken_line
from tests.fakes.stored_batches import stored_batch

pytestmark = pytest.mark.slow

LINES = 1200
GROUP_BYTES = 40_000
RARE = {150: b"level=error OOMKilled2", 900: b"level=info x7oom9 could not serialize access"}


@pytest.fixture(autouse=True)
def small_pages(monkeypatch):
    monkeypatch.setattr(pages, "_PAGE_BYTES", 4000)


@pytest.fixture
def reads(monkeypatch):
    """The row group and the number of each page that has been read."""
    found = []
    read_pages = SealedFile.read_pages
    read_groups = SealedFile.read_groups

    def reading_pages(file, group, numbers):
        found.extend((group, page) for page in numbers)
        return read_pages(file, group, numbers)

    def reading_groups(file, groups, names):
        for group in groups if {"value", "_line"} & {*names} else ():
            found.extend((group, page) for page in range(len(file.groups[group].page_bounds) - 1))
        return read_groups(file, groups, names)

    monkeypatch.setattr(SealedFile, "read_pages", reading_pages)
    monkeypatch.setattr(SealedFile, "read_groups", reading_groups)
    return found


def values_with(special):
    usual = (Random(offset).randbytes(20).hex().encode() for offset in range(LINES))
    return [special.get(at, b"level=info paid " + trace) for at, trace in enumerate(usual)]


def batches_with(special, headers=lambda offset: [("app", b"shop")]):
    values = enumerate(values_with(special))
    return [stored_batch([(at, NOW_MS + at, None, value, headers(at)) for at, value in values])]


async def offsets(log, query="", **options):
    return [hit.record.offset for hit in (await log.search(query, **options)).hits]


def block_of(sealed):
    return SealedBlock(SearchedSegment(sealed, None, SegmentCache()), [0], "t", BlockCache())


async def test_a_search_reads_only_the_pages_of_its_hits(tmp_path, reads):
    log = SealedLog(tmp_path, batches_with(RARE), group_bytes=GROUP_BYTES)
    for query, options, expected in [
        ("OOM", {}, [150, 900]),
        ("shop OOM", {}, [150, 900]),
        ('"could not serialize access"', {}, [900]),
        ("level=error", {}, [150]),
        ("zzz", {}, []),
        ("", {"newest_first": True, "limit": 1}, [LINES - 1]),
    ]:
        log.restart_worker()
        reads.clear()
        assert await offsets(log, query, **options) == expected
        assert len(reads) == len(expected), query
    reads.clear()
    counts = (await log.search("OOM", count={"fields": ["level"]})).counts
    assert ([group.count for group in counts], len(reads)) == ([1, 1], 2)


ODD = {
    **UNCERTAIN,
    "invalid UTF-8": b"caf\xe9",
    "colours": b"\x1b[1mpa\x1b[0mid",
    "bytes": b'{"PRIORITY":"6","MESSAGE":[100,101]}',
    "huge": b64encode(Random(1).randbytes(60_000)).replace(b"m", b"n").replace(b"M", b"N"),
    "array": b'{"level":["info","debug"]}',
}


@pytest.mark.parametrize("odd", ODD.values(), ids=ODD)
async def test_an_odd_line_costs_at_most_its_page(tmp_path, reads, odd):
    log = SealedLog(tmp_path, batches_with({400: odd}), group_bytes=GROUP_BYTES)
    for query in ("oom", "deadlock", "0123456789abcdef0123456789abcdef", "level=error"):
        log.restart_worker()
        reads.clear()
        assert await offsets(log, query) == []
        assert len(reads) <= 1, query


@pytest.mark.parametrize("header", [b"zoom", UNCERTAIN["nested colours"]])
async def test_a_header_costs_only_the_pages_of_its_rows(tmp_path, reads, header):
    batches = batches_with({}, lambda offset: [("app", header if offset == 7 else b"shop")])
    log = SealedLog(tmp_path, batches, group_bytes=GROUP_BYTES)
    reads.clear()
    assert await offsets(log, "oom") == [7] * (header == b"zoom")
    assert len(reads) <= 1


async def test_a_search_of_the_archive_downloads_only_the_page_of_its_hit(tmp_path):
    log = ArchivedLog(tmp_path, batches_with(RARE), group_bytes=1 << 20)
    assert await offsets(log, "serialize") == [900]
    [rows] = [missing for missing in log.downloads if not missing.is_index]
    assert sum(length for _, length in rows.ranges) < rows.file.size_bytes / 8


@pytest.mark.parametrize("kind", [SealedLog, ArchivedLog])
async def test_paged_and_unsealed_lines_give_the_same_hits(tmp_path, monkeypatch, kind):
    monkeypatch.setattr(pages, "_PAGE_BYTES", 15_000)  # Each page then has several zones.
    random = Random(kind.__name__)

    def rare(usual):
        return broken_line(random) if random.random() < 0.004 else usual

    records = [
        (at, NOW_MS + at, rare(None), rare(b"paid %d" % at), [("app", rare(b"shop"))] * (at > 3000))
        for at in range(8000)
    ]
    unsealed = UnsealedLog([stored_batch(records)])
    sealed = kind(tmp_path, unsealed.batches, group_bytes=128_000)
    for query in (
        "dlo",
        "stock ney",
        "шиб OR 据",
        "var NOT stock",
        "key=*ney*",
        "app=*lock*",
        "🔥",
    ):
        expected = (await unsealed.search(query)).hits
        assert expected, query
        assert (await sealed.search(query)).hits == expected, query


@pytest.mark.parametrize("seed", range(4))
def test_any_rows_of_pages_have_their_values_for_every_reader(seed, tmp_path, monkeypatch):
    monkeypatch.setattr(pages, "_PAGE_BYTES", 1000)  # The repeated values compress well.
    random = Random(seed)
    values = []
    for _ in range(150):
        text = random.randbytes(random.choice((1, 20, 400))).hex().encode()
        values += [random.choice((None, b"", b"\xff" + text, text, text))] * random.choice(
            (1, 2, 30)
        )
    disk = Disk(group_bytes=1 << 22)
    source = disk.seal(Batches().add(values))
    sealed = disk.open(source)
    assert len(sealed.groups[0].page_bounds) > 10
    block = block_of(sealed)
    for count in (1, 3, 0, 40, 400, len(values) - 1):
        rows = sorted(random.sample(range(len(values)), count))
        assert block.values_at(np.array(rows, int)).to_pylist() == [values[row] for row in rows]
    assert [record[3] for record in map(block_of(sealed).record, range(len(values)))] == values

    path = tmp_path / "sealed.parquet"
    path.write_bytes(disk.contents(source)[1])
    texts = [value.decode() if value is not None and value.isascii() else None for value in values]
    assert polars.read_parquet(path)["value"].to_list() == texts
    with duckdb.connect(config={"autoinstall_known_extensions": False}) as database:
        assert database.read_parquet(str(path))["value"].fetchall() == [(text,) for text in texts]


def test_a_corrupt_page_is_reported(tmp_path):
    [paths] = SealedLog(tmp_path, batches_with({}), group_bytes=1 << 20).segments.values()
    data = bytearray(Path(paths.parquet).read_bytes())
    with closing(SystemFiles().open(paths.parquet, read_only=True)) as file:
        [(position, length)] = SealedFile(file).chunk_ranges([0], ["value"], {0: [0]})
        for at in (position, position + length - 1):
            Path(paths.parquet).write_bytes(data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :])
            with pytest.raises(UnreadableError, match="checksum"):
                block_of(SealedFile(file)).record(0)


async def test_a_corrupt_vocabulary_hides_no_hit_and_asks_for_a_refresh(tmp_path):
    log = SealedLog(tmp_path, batches_with(RARE), group_bytes=GROUP_BYTES)
    [paths] = log.segments.values()
    os.truncate(paths.index, os.stat(paths.index).st_size - 20)
    assert await offsets(log, "OOM") == [150, 900]
    assert log.needs_refresh


def test_merges_keep_the_words_and_trims_and_erasures_remove_them():
    disk = Disk(group_bytes=GROUP_BYTES)

    def pages_with(source, word):
        """Return the values of each page that the vocabularies allow. It has only one zone."""
        sealed = disk.open(source)
        index = SearchIndex(disk.files.open(source.paths.index), sealed.id)
        found = TextLookup([[word]]).places(index, range(len(sealed.groups)))
        return [
            sealed.read(group, ["value"])["value"][start:end].to_pylist()
            for group, [places] in enumerate(found)
            for page, (start, end) in enumerate(pairwise(sealed.groups[group].page_bounds))
            if places >> page & 1
        ]

    batches = Batches().add(values_with(RARE)).add([b"region=eu n=%d" % n for n in range(1500)])
    first, second = map(disk.rewrite, disk.divided(batches, [1]))
    [page] = pages_with(first, "killed")
    assert RARE[150] in page
    assert len(page) < 100
    assert pages_with(disk.rewrite(first), "killed") == [page]
    assert pages_with(disk.rewrite(first, second), "killed") == [page]
    for removal in ({"start_offset": 151}, {"erased": ErasedOffsets([ErasedRun(150, 151, 1)])}):
        rewritten = disk.rewrite(first, **removal)
        assert pages_with(rewritten, "killed") == []
        [other] = pages_with(rewritten, "oom")
        assert RARE[900] in other
