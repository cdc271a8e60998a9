"""A sealed segment returns its records exactly, and stored files of every format stay usable.

Release 0.4.0 wrote the golden files of format 1. Both folders have the ``pushed_batches``.
"""

from pathlib import Path
from random import Random

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from msgspec.structs import astuple

from millstream_server.sealing.index.lookup import TextLookup
from millstream_server.sealing.index.reader import SearchIndex
from millstream_server.sealing.parquet import encoding, pages, writer
from millstream_server.storage.model.erased_offsets import ErasedOffsets, ErasedRun
from millstream_server.storage.sealed.jobs import SealedPaths, SealedSource, VerifyJob
from millstream_server.storage.sealed.manifest import PAGE, PAGES_FORMAT_VERSION
from tests.fakes import stored_segments
from tests.fakes.pushed_batches import pushed_batches, pushed_headers, trace_id
from tests.fakes.sealed_files import Batches, Disk, rows_in

pytestmark = pytest.mark.slow

GOLDEN = Path(__file__).parent / "golden"
LINE_COUNT = 1200
MARKS = (
    b"1,0,0",
    b"1,0,5",
    b"1,0,999999",
    b"1,0,007",
    b"9,9,12",
    b",1",
    b"3",
    b"",
    None,
    b"\xff,4",
)


def golden(disk, version):
    paths = SealedPaths("/golden.outline", "/golden.parquet", "/golden.search")
    for path in astuple(paths):
        content = (GOLDEN / f"format-{version}" / path[1:]).read_bytes()
        disk.files.open(path, create=True).write(0, [content])
    return SealedSource(paths, 0, LINE_COUNT)


def index_of(disk, source):
    return SearchIndex(disk.files.open(source.paths.index), disk.open(source).id)


def assert_finds_traces(disk, source, numbers):
    sealed = disk.open(source)
    index = index_of(disk, source)
    for number in numbers:
        found = TextLookup([[trace_id(number)]]).candidates(index, range(len(sealed.groups)))
        assert found == [*sealed.groups_in(number, number + 1)]


@pytest.mark.parametrize("version", [1, 2])
def test_a_stored_segment_can_be_read_searched_merged_and_erased(version):
    disk = Disk(group_bytes=80_000)
    source = golden(disk, version)
    batches = pushed_batches(2 * LINE_COUNT)
    expected = rows_in(batches)
    assert rows_in(disk.filled(source)) == expected[:LINE_COUNT]
    assert_finds_traces(disk, source, [*range(0, LINE_COUNT, 50), 5000])
    assert any(index_of(disk, source).thinnings) == (version == 2)

    merged = disk.rewrite(source, disk.seal(batches[12:]))
    assert rows_in(disk.filled(merged)) == expected
    assert_finds_traces(disk, merged, range(0, 2 * LINE_COUNT, 50))

    erased = disk.rewrite(source, erased=ErasedOffsets([ErasedRun(5, 6, 1)]))
    assert disk.open(erased).format_version == PAGES_FORMAT_VERSION
    assert rows_in(disk.filled(erased)) == expected[:5] + expected[6:LINE_COUNT]


@pytest.mark.parametrize("name", sorted(folder.name for folder in GOLDEN.iterdir()))
def test_an_erasure_converts_any_stored_file_to_a_current_format(name):
    disk = Disk(group_bytes=20_000)
    offsets = pq.read_table(GOLDEN / name / "golden.parquet", columns=["offset"])["offset"]
    source = stored_segments.golden(disk, name, offsets[-1].as_py() + 1)
    rows = rows_in(disk.filled(source))
    offset = rows.pop(1)["offset"]
    erased = disk.rewrite(source, erased=ErasedOffsets([ErasedRun(offset, offset + 1, 1)]))
    assert disk.open(erased).format_version >= PAGES_FORMAT_VERSION
    assert rows_in(disk.filled(erased)) == rows
    assert not disk.run(VerifyJob(erased.paths)).needs_refresh


@pytest.mark.parametrize("seed", range(3))
def test_any_headers_are_returned_exactly(seed):
    random = Random(seed)

    def any_headers():
        names = random.choices(["a", "", "é", "__stream__"], k=random.randrange(3))
        names += ["__stream__"] * random.randrange(2)
        return [(name, random.choice(MARKS)) for name in names]

    batches = Batches()
    for set_count in (1, 4, 100, 6):
        sets = [any_headers() for _ in range(set_count)]
        batches.add([b"x" * 40] * 100, headers=random.choices(sets, k=100))
    batches.add([b"x" * 40] * 100)
    batches.add([b"x" * 40] * 100, headers=list(map(pushed_headers, range(100))))
    disk = Disk(group_bytes=4800)
    source = disk.seal(batches)
    expected = rows_in(batches)
    assert rows_in(disk.filled(source)) == expected
    sealed = disk.open(source)
    groups = range(len(sealed.groups))
    lists = [row["headers"] for row in expected]
    assert sealed.read_groups(groups, ["headers"])["headers"].to_pylist() == lists
    assert sealed.read_header_sets(groups).to_arrow().to_pylist() == lists


def test_other_readers_get_the_labels_and_the_nanoseconds_of_every_row():
    disk = Disk()
    batches = pushed_batches(100).add([b"binary"] * 2, headers=[[("a", b"\xff")], [("a", None)]])
    table = pq.read_table(pa.BufferReader(disk.contents(disk.seal(batches))[1]))
    *pushed, binary, null = table.to_pylist()
    for number, row in enumerate(pushed):
        *labels, (_, mark) = pushed_headers(number)
        pairs = [(pair["name"], pair["value"].encode()) for pair in row["headers"]]
        assert pairs == [*labels, ("__stream__", b"2,0,0")]
        assert b"2,0,%d" % row["nanos"] == mark
    assert (binary["headers"], binary["headers_bytes"]) == (
        None,
        [{"name": b"a", "value": b"\xff"}],
    )
    assert (null["headers"], null["headers_bytes"]) == ([{"name": "a", "value": None}], None)


def test_labels_take_almost_no_space_and_do_not_shrink_the_row_groups():
    labelled = pushed_batches()
    plain = Batches().add([row["value"] for row in rows_in(labelled)])
    disk = Disk(group_bytes=30_000)
    sealed, other = disk.open(disk.seal(labelled)), disk.open(disk.seal(plain))
    assert [group.row_count for group in sealed.groups] == [each.row_count for each in other.groups]
    read_bytes = sum(size for _, size in sealed.chunk_ranges([0], ["headers"]))
    assert read_bytes < 6 * sealed.groups[0].row_count


def test_large_headers_still_limit_a_row_group():
    disk = Disk(group_bytes=10_000)
    source = disk.seal(Batches().add([b"x"] * 200, headers=[[("a", b"y" * 1000)]] * 200))
    assert max(group.size_bytes for group in disk.open(source).groups) < 4.5 * 10_000


def test_headers_that_differ_in_every_row_are_stored_once():
    ids = [trace_id(number).encode() for number in range(2000)]
    disk = Disk()
    source = disk.seal(Batches().add([b"x"] * len(ids), headers=[[("id", each)] for each in ids]))
    assert len(disk.contents(source)[1]) < 26 * len(ids)


def test_a_sample_decides_whether_values_are_compressed_hard():
    random = Random(1)
    phrases = [b"the order", b"was paid", b"was sent to", b"the customer", b"failed with", b"ok"]
    sentences = [b" ".join(random.choices(phrases, k=10)) for _ in range(4000)]
    ids = [random.randbytes(40).hex().encode() for _ in range(4000)]
    levels = encoding.LevelChooser()
    assert levels.level_for(pa.array(sentences)) > encoding.FAST_LEVEL
    assert levels.level_for(pa.array(ids)) == encoding.FAST_LEVEL
    assert levels.level_for(pa.array([None, b""], pa.binary())) == encoding.FAST_LEVEL


def test_lines_that_compress_well_get_fewer_pages(monkeypatch):
    monkeypatch.setattr(pages, "_PAGE_BYTES", 10_000)
    random = Random(1)

    def page_count(id_bytes, count=1000):
        lines = [random.randbytes(id_bytes).hex().ljust(80).encode() for _ in range(count)]
        values = pa.array([b" " * 80] * (1000 - count) + lines)
        return len(pages.encode_values(values, 1).pages) // PAGE.size or 1

    assert page_count(40) == page_count(40, count=500) == 8
    assert 1 < page_count(4) < 4
    assert page_count(0) == 1


def test_merges_compress_each_value_hard_only_once(monkeypatch):
    hard_values = []

    def encode_values(values, level):
        if level > encoding.FAST_LEVEL:
            hard_values.extend(map(str.encode, filter(None, values.to_pylist())))
        return pages.encode_values(values, level)

    monkeypatch.setattr(encoding.LevelChooser, "level_for", lambda *_: 9)
    monkeypatch.setattr(writer, "encode_values", encode_values)
    batches = pushed_batches(400).add([b"region=eu number=%d" % number for number in range(900)])
    disk = Disk(group_bytes=30_000)
    *small, large = map(disk.rewrite, disk.divided(batches, [1, 2, 3, 4]))
    assert len(hard_values) == 900
    merged = disk.rewrite(disk.rewrite(*small), large)
    assert disk.rows(merged, ["status"])[0] == {"status": 200}
    assert sorted(hard_values) == sorted(row["value"] for row in rows_in(batches))
    assert rows_in(disk.filled(merged)) == rows_in(batches)
