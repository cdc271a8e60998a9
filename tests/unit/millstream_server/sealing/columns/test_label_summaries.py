"""A sealed segment has the labels of ``| json`` exactly, or leaves them to the line."""

import zlib
from collections import Counter
from pathlib import Path
from random import Random

import numpy as np
import pytest
from msgspec.structs import astuple

from millstream_server.logs.columns.cells import IRREGULAR
from millstream_server.logs.fields.loki.streams import JSON_OBJECT_FIELD, json_field
from millstream_server.logs.parsers.matching.parser_set import NO_PARSERS, ParserSet
from millstream_server.sealing.index.reader import SearchIndex
from millstream_server.sealing.parquet.derived import LABEL_SUMMARIES, read_summaries
from millstream_server.search.logql.pipeline.parsers import extract_json
from millstream_server.search.logql.pipeline.processed import ERROR_DETAILS, ProcessedLine
from millstream_server.search.logql.syntax.tree import Json
from millstream_server.search.scan.sealed.segment import SearchedSegment, SegmentCache
from millstream_server.storage.model.erased_offsets import ErasedOffsets, ErasedRun
from millstream_server.storage.sealed.jobs import SealedPaths, SealedSource
from tests.fakes.json_members import LABELS, USUAL_LABELS, member_records
from tests.fakes.odd_lines import Records
from tests.fakes.parsed_lines import batches_of, rule
from tests.fakes.sealed_files import Batches, Disk
from tests.suites import cases

pytestmark = pytest.mark.slow

GOLDEN = Path(__file__).parent.parent / "golden"
PARSERS = ParserSet([rule("pay", format="<level>|<n>|<message>", levels={"E": "error"})])


def segment_of(disk, source, parsers=NO_PARSERS):
    index = disk.files.open(source.paths.index)
    return SearchedSegment(disk.open(source), index, SegmentCache(), parsers)


def stored(segment, field):
    table = segment.fields(range(len(segment.groups)), [field])
    return table.cells(field).at(np.arange(table.row_count))


def known_labels(disk, source, parsers=NO_PARSERS):
    """Compare the stored labels with those of the lines, and count the ones that have a value."""
    segment = segment_of(disk, source, parsers)
    columns = {name: stored(segment, json_field(name)) for name in LABELS}
    kinds = stored(segment, JSON_OBJECT_FIELD)
    known = Counter()
    for number, row in enumerate(disk.rows(source, ["value"])):
        line = ProcessedLine((row["value"] or b"").decode("utf-8", "replace"), {}, {})
        extract_json(Json(), None, line)
        has_failed = bool(line.get(ERROR_DETAILS))
        assert kinds[number] in (None if has_failed else "true", IRREGULAR), line.text
        for name, cells in columns.items():
            if cells[number] is not IRREGULAR:
                assert (cells[number] or "") == ("" if has_failed else line.get(name)), line.text
                known[name] += bool(cells[number])
    return known


def golden(disk, folder, line_count):
    paths = SealedPaths("/golden.outline", "/golden.parquet", "/golden.search")
    for path in astuple(paths):
        disk.files.open(path, create=True).write(0, [(GOLDEN / folder / path[1:]).read_bytes()])
    return SealedSource(paths, 0, line_count)


@pytest.mark.parametrize("seed", cases(range(12), default=[0, 1]))
def test_stored_labels_equal_those_of_the_lines_after_every_kind_of_rewrite(seed):
    random = Random(seed)
    batches = batches_of(member_records(random, 1200, odd_share=(0.03, 0.2)[seed % 2]))
    disk = Disk(group_bytes=random.choice((12_000, 40_000)))
    older, newer = disk.divided(batches, [len(batches) // 2])
    merged = disk.rewrite(disk.rewrite(older), disk.rewrite(newer, parsers=PARSERS.encoded))
    refreshed = disk.rewrite(merged, parsers=NO_PARSERS.encoded)
    epoch = disk.rows(merged, ["leader_epoch"])[0]["leader_epoch"]
    erased = disk.rewrite(refreshed, erased=ErasedOffsets([ErasedRun(300, 310, epoch)]))
    trimmed = disk.rewrite(erased, start_offset=77)
    disk.files.open(erased.paths.index).write(0, [b"corrupt"])
    rewrites = [(merged, PARSERS), (refreshed, NO_PARSERS), (trimmed, NO_PARSERS)]
    for source, parsers in (*rewrites, (disk.rewrite(erased), NO_PARSERS)):
        known = known_labels(disk, source, parsers)
        assert all(known[name] > 300 for name in USUAL_LABELS), known
    known_labels(disk, merged, NO_PARSERS)
    known_labels(disk, refreshed, PARSERS)


@pytest.mark.parametrize(
    ("line", "headers", "label"),
    [
        (b'{"a":{"b":1.50}}', [], "1.50"),
        (b'{"a.b":true}', [], "true"),
        (b'{"a":{"b":7}}', [("a.b", b"7")], "7"),
        (b'{"a":{"b":null}}', [], None),
        (b'{"a":{"b":[7]}}', [], None),
        (b'{"a":[{"b":7}]}', [], None),
        (b'{"A":{"b":7}}', [], None),
        (b'{"c":1}', [("a.b", b"7")], None),
        (b'{"message":"a.b=7"}', [], None),
        (rb'{"message":"{\"a\":{\"b\":7}}"}', [], None),
        (b"a.b=7", [], None),
        (b'{"a":{"b":7}}', [("a.b", b"8")], IRREGULAR),
        (b'{"a":{"b":7},"a-b":8}', [], IRREGULAR),
        (b'{"a_b":7}', [], IRREGULAR),
        (b'{"a":{"b":7,"b":8}}', [], IRREGULAR),
        (b' {"a":{"b":7}}', [], IRREGULAR),
    ],
)
def test_a_cell_is_a_label_only_if_it_comes_from_the_only_member_of_that_name(line, headers, label):
    disk = Disk()
    batches = Batches().add([b'{"a":{"b":1}}'] * 100).add([line], headers=[headers])
    assert stored(segment_of(disk, disk.seal(batches)), json_field("a_b")) == ["1"] * 100 + [label]


def test_an_erasure_removes_the_name_of_a_column_from_the_summaries_of_other_row_groups():
    values = [b'{"secret_name":1}'] * 100 + [b'{"n":%d}' % (at % 5) for at in range(900)]
    disk = Disk(group_bytes=3000)
    source = disk.seal(batches_of(Records(values, [[]] * len(values))))

    def summaries(source):
        index = SearchIndex(disk.files.open(source.paths.index), disk.open(source).id)
        return list(map(zlib.decompress, read_summaries(index, LABEL_SUMMARIES)))

    assert b"secret_name" in summaries(source)[-1]
    epoch = disk.rows(source, ["leader_epoch"])[0]["leader_epoch"]
    erased = disk.rewrite(source, erased=ErasedOffsets([ErasedRun(0, 100, epoch)]))
    assert b"secret_name" not in b"".join(summaries(erased))
    assert known_labels(disk, erased)["n"] == 900


def test_lines_with_too_many_shapes_or_similar_keys_are_left_to_the_parser():
    keys = "abcdefghi"
    in_headers = [[(key, b"1") for key in keys]] * 512
    optional = [
        "{" + "".join(f'"{key}":1,' for bit, key in enumerate(keys) if at >> bit & 1) + '"n":7}'
        for at in range(512)
    ]
    similar = [f'{{"n":7,"{chr(0x4E00 + at)}":1}}' for at in range(512)]
    disk = Disk()
    for texts, headers in ((optional, in_headers), (similar, None)):
        source = disk.seal(Batches().add(list(map(str.encode, texts)), headers=headers))
        assert set(stored(segment_of(disk, source), json_field("n"))) == {IRREGULAR}
    source = disk.seal(Batches().add(list(map(str.encode, optional))))
    assert known_labels(disk, source)["n"] == 512


@pytest.mark.usefixtures("first_parser")
def test_a_stored_file_keeps_its_labels():
    disk = Disk()
    known = known_labels(disk, golden(disk, "json-labels", 300))
    assert min(known[name] for name in ("n", "res_code", "level", "hostname")) > 150


@pytest.mark.usefixtures("first_parser")
def test_a_file_without_label_summaries_leaves_its_labels_to_the_parser():
    disk = Disk()
    segment = segment_of(disk, golden(disk, "format-2", 1200))
    assert set(stored(segment, JSON_OBJECT_FIELD)) == {IRREGULAR}
    assert set(stored(segment, json_field("status"))) == {IRREGULAR}
