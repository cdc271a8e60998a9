"""Stored cells of derived fields save parsing, and never change a result."""

import re
from hashlib import sha256
from importlib import import_module
from pathlib import Path
from random import Random

import numpy as np
import pytest
from msgspec.structs import astuple

from millstream_server.logs.columns.cells import IRREGULAR, CellReadings
from millstream_server.logs.columns.table import Cells
from millstream_server.logs.derived_fields.fields import field_for
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.parsers.matching.parser_set import NO_PARSERS, ParserSet
from millstream_server.sealing.columns import derived_blocks
from millstream_server.sealing.columns.cell_blocks import decode_cells, encode_cells
from millstream_server.sealing.columns.derived_blocks import RULES_VERSIONS, STORED_FIELDS
from millstream_server.sealing.columns.tallies.layout import TALLY_BLOCK
from millstream_server.sealing.format_changes import doubtful_groups
from millstream_server.sealing.index.reader import SearchIndex
from millstream_server.sealing.parquet.derived import fields_with_blocks
from millstream_server.sealing.parquet.reader import SealedFile
from millstream_server.sealing.worker import row_output
from millstream_server.search.scan.sealed.segment import SearchedSegment, SegmentCache
from millstream_server.storage.model.erased_offsets import ErasedOffsets, ErasedRun
from millstream_server.storage.sealed.jobs import SealedPaths, SealedSource, VerifyJob
from tests.fakes import sealed_files
from tests.fakes.odd_lines import Records
from tests.fakes.other_tables import EDITS, edited_table, lines_for_edits, modules_with
from tests.fakes.parsed_lines import batches_of, lines_for_parsers, random_parsers, rule
from tests.fakes.request_lines import request_lines
from tests.fakes.sealed_files import Batches, Disk, rows_in
from tests.fakes.sealed_search import ArchivedLog, SealedLog, UnsealedLog

pytestmark = pytest.mark.slow

GOLDEN = Path(__file__).parent.parent / "golden" / "cell-blocks"
ROUTE = field_for("@route", ()).name
SLOWEST = {"fields": ["@route"], "statistics": ["p95(@duration_ms)", "sum(@duration_ms)"]}
REQUESTS = [b"GET /orders/%d took %d ms" % (row, row % 7) for row in range(1000, 1400)]
# The modules with the rules of each field, their version, and the digest of their constants.
RULES = {
    "@route": (["logs.derived_fields.routes"], 1, "d52cb201ebbbb9d2"),
    "@duration_ms": (
        ["logs.derived_fields.durations", "logs.derived_fields.duration_names"],
        2,
        "8e02313abaf12105",
    ),
    "@pattern": (
        [
            "logs.fields.stack_traces.exceptions",
            "logs.fields.stack_traces.frame_folders",
            "logs.formats.stack_traces",
            "logs.patterns.details",
            "logs.patterns.generalizing",
            "logs.patterns.signatures",
            "logs.patterns.vocabulary",
        ],
        3,
        "c5014e201e23127c",
    ),
}


def plain_batches(values):
    return batches_of(Records(values, [[]] * len(values)))


def stored(disk, source, parsers=NO_PARSERS):
    """Return the cells that a search finds, and whether it asks for a refresh."""
    index = disk.files.open(source.paths.index)
    segment = SearchedSegment(disk.open(source), index, SegmentCache(), parsers)
    return segment.fields(range(len(segment.groups)), STORED_FIELDS), segment.needs_refresh


def checked_share(disk, source, parsers=NO_PARSERS):
    """Compare the regular cells with the line parser's values, and return their share."""
    table, _ = stored(disk, source, parsers)
    regular_count = 0
    for row, record in enumerate(rows_in(disk.filled(source))):
        headers = [(each["name"].decode(), each["value"]) for each in record["headers"]]
        line = ParsedLine("", None, record["value"], headers, parsers)
        for name, field in STORED_FIELDS.items():
            [cell] = table.cells(name).at([row])
            if cell is not IRREGULAR:
                assert cell == field.first_text(line), (name, record["value"])
                regular_count += 1
    return regular_count / table.row_count / len(STORED_FIELDS)


@pytest.mark.parametrize("count", [0, 251, 252, 253, 70_000])
def test_blocks_return_any_cells(count):
    cells = [None, IRREGULAR, "é", CellReadings(None, ("a",), True), *map(str, range(count))]
    blocks = [encode_cells(Cells.of(cells)), b"", encode_cells(Cells.of(["é", "\ud800"]))]
    found = decode_cells(blocks, [len(cells), 1, 2])
    assert found.at(np.arange(len(cells) + 3)) == [*cells, IRREGULAR, "é", IRREGULAR]
    assert len(found.distinct) == len(cells)


@pytest.mark.parametrize("seed", range(4))
async def test_counts_equal_those_of_unsealed_lines(seed, tmp_path, monkeypatch):
    monkeypatch.setattr(derived_blocks, "_ROWS_MIN", 20 * seed + 1)
    batches = batches_of(request_lines(Random(seed)))
    sealed = (SealedLog, ArchivedLog)[seed % 2](tmp_path, batches, group_bytes=12_000)
    counts = [SLOWEST, *({"fields": [field.shown_name]} for field in STORED_FIELDS.values())]
    extraction = 'extract=<"took <path> ms"> extract=<"orders/<elapsed_s> ">'
    for query in ("", "@route=* @duration_ms=*", "NOT @route=/a/* OR @duration_ms>2", extraction):
        for count in counts:
            expected = await UnsealedLog(batches).search(query, count=count)
            assert (await sealed.search(query, count=count)).counts == expected.counts


@pytest.mark.parametrize("kind", [SealedLog, ArchivedLog])
async def test_the_slowest_routes_read_no_column(kind, tmp_path, monkeypatch):
    log = kind(tmp_path, plain_batches([*REQUESTS, b"started", b"\x1b[1mGET /a 2ms"]))
    monkeypatch.delattr(SealedFile, "read_groups")
    counts = (await log.search("@route=* @duration_ms=*", count=SLOWEST)).counts
    assert {each.values[0]: each.count for each in counts} == {"/orders/<*>": 400, "/a": 1}


def test_a_merge_copies_blocks_and_adds_none_to_the_row_groups_of_an_earlier_format(monkeypatch):
    disk = Disk(group_bytes=5000)
    first, second = disk.divided(plain_batches(REQUESTS), [10])
    with monkeypatch.context() as patch:  # As in a file of format 3.
        patch.setattr(row_output, "_cell_blocks", lambda *_: {})
        old = disk.rewrite(first)
    new = disk.rewrite(second)
    assert stored(disk, old) == ((200, {}, {}, None), False)
    assert not disk.run(VerifyJob(old.paths)).needs_refresh
    monkeypatch.delattr(row_output, "derived_blocks")
    assert checked_share(disk, disk.rewrite(old, new)) == 0.5


@pytest.mark.parametrize(
    "removal", [{"start_offset": 4}, {"erased": ErasedOffsets([ErasedRun(3, 4, 1)])}]
)
def test_a_removed_line_leaves_no_value_in_a_block(removal):
    disk = Disk(group_bytes=5000)
    source = disk.seal(plain_batches([*REQUESTS[:3], b"kim: GET /kim took 987 ms", *REQUESTS]))

    def have_traces(source):
        columns = stored(disk, source)[0].columns.values()
        return {bool(re.search("kim|987", str(cells.distinct))) for cells in columns}

    rest = disk.rewrite(source, **removal)
    assert (have_traces(source), have_traces(rest)) == ({True}, {False})
    assert checked_share(disk, rest) == 1


def test_a_corrupt_block_is_ignored_until_a_refresh_replaces_it():
    disk = Disk()
    source = disk.seal(plain_batches(REQUESTS))
    file = disk.files.open(source.paths.index)
    [block] = SearchIndex(file, disk.open(source).id).cell_blocks("@route", [0])
    file.write(disk.files.content(source.paths.index).index(block), [b"flip"])
    table, needs_refresh = stored(disk, source)
    assert needs_refresh
    assert ROUTE not in table.columns
    assert disk.run(VerifyJob(source.paths)).needs_refresh
    assert checked_share(disk, disk.rewrite(source)) == 1


def test_searches_ignore_the_blocks_of_other_rules_until_a_rewrite_replaces_them(monkeypatch):
    disk = Disk(group_bytes=5000)
    source = disk.seal(plain_batches(REQUESTS))
    monkeypatch.setitem(RULES_VERSIONS, "@route", 9)
    table, needs_refresh = stored(disk, source)
    assert (table.columns.keys(), needs_refresh) == (STORED_FIELDS.keys() - {ROUTE}, True)
    assert not disk.run(VerifyJob(source.paths)).needs_refresh  # The archive still accepts it.
    refreshed = disk.rewrite(source)
    assert (checked_share(disk, refreshed), stored(disk, refreshed)[1]) == (1, False)


def test_huge_and_deep_lines_are_left_to_searches():
    disk = Disk()
    odd = [
        b"GET /a " + b"x" * 300_000,
        b'{"a":%b%b}' % (b"[" * 120_000, b"]" * 120_000),
    ]
    table, _ = stored(disk, disk.seal(plain_batches([*odd, *REQUESTS])))
    for name in STORED_FIELDS:
        assert np.flatnonzero(table.cells(name).irregular()).tolist() == [0, 1]


def test_unique_values_are_not_stored_twice():
    random = Random(1)
    disk = Disk()
    lines = [b"GET /" + bytes(random.choices(b"ghijklmnopqrstuv", k=60)) for _ in range(400)]
    assert ROUTE not in stored(disk, disk.seal(plain_batches(lines)))[0].columns


def test_a_new_parser_outdates_the_cells_of_its_lines_until_a_refresh():
    disk = Disk()
    values = [b"/cart|25|done"] * 100 + REQUESTS[:100]
    source = disk.seal(batches_of(Records(values, [[("service", b"pay")]] * 200)))
    parsers = ParserSet([rule(where="service=pay", format="<url>|<took_ms>|<message>")])
    assert checked_share(disk, source, parsers) == 0.5
    refreshed = disk.rewrite(source, parsers=parsers.encoded)
    assert checked_share(disk, refreshed, parsers) == 1
    assert "/cart" in stored(disk, refreshed, parsers)[0].cells(ROUTE).distinct
    assert checked_share(disk, refreshed) == 0.5


@pytest.mark.parametrize("seed", range(3))
def test_cells_follow_changed_parsers(seed):
    random = Random(seed)
    disk = Disk()
    recorded = random_parsers(random)
    source = disk.seal(batches_of(lines_for_parsers(random)), parsers=recorded.encoded)
    assert checked_share(disk, source, recorded) > 0.9
    assert checked_share(disk, source, random_parsers(random, recorded)) > 0


@pytest.mark.parametrize("seed", range(2))
def test_cells_follow_a_changed_table_of_formats(seed, monkeypatch):
    random = Random(seed)
    [other] = modules_with(edited_table(*random.sample(list(EDITS), 6)), "sealing.worker.run")
    monkeypatch.setattr(sealed_files, "run_job", other.run_job)
    monkeypatch.setattr(doubtful_groups, "_is_broad", lambda _: False)
    disk = Disk()
    source = disk.seal(Batches().add(lines_for_edits(random, 20).values))
    assert 0 < checked_share(disk, source) < 1


@pytest.mark.parametrize("kind", [SealedLog, ArchivedLog])
@pytest.mark.usefixtures("golden_unicode")
async def test_a_file_of_version_0_6_gives_the_results_of_a_new_one(kind, tmp_path):
    """Release 0.6.0 has sealed the lines of ``test_durations.py``, and misread many of them."""
    disk, source = golden(GOLDEN.with_name("durations-0.6"), 78)
    batches = disk.filled(source)
    log = kind(tmp_path, batches)
    [paths] = log.segments.values()
    copy_files(disk, source.paths, paths)
    log.may_need_refresh = True
    await log.search("", count={"fields": ["@route"]})
    assert not log.needs_refresh
    for query in ("", "@duration_ms>500", "NOT @duration_ms=*"):
        for count in (SLOWEST, {"fields": ["@duration_ms"]}, {"fields": ["@pattern"]}):
            expected = await UnsealedLog(batches).search(query, count=count)
            assert (await log.search(query, count=count)).counts == expected.counts
    assert log.needs_refresh == (kind is SealedLog)
    assert checked_share(disk, disk.rewrite(source)) == 1
    index = SearchIndex(disk.files.open(source.paths.index), disk.open(source).id)
    assert {"@route", TALLY_BLOCK} <= set(fields_with_blocks(index))


def copy_files(disk, source, target):
    for old, new in zip(astuple(source), astuple(target), strict=True):
        Path(new).write_bytes(disk.files.content(old))


def golden(folder, row_count):
    disk = Disk()
    paths = SealedPaths("/golden.outline", "/golden.parquet", "/golden.search")
    for path in astuple(paths):
        disk.files.open(path, create=True).write(0, [(folder / path[1:]).read_bytes()])
    return disk, SealedSource(paths, 0, row_count)


def test_the_golden_blocks_have_the_values_of_the_current_rules():
    """If a value differs, increase its field's version, and seal the same lines again."""
    disk, source = golden(GOLDEN, 978)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(doubtful_groups, "_is_broad", lambda _: False)
        assert checked_share(disk, source) > 0.5


def constants_digest(modules):
    constants = set()
    for module in modules:
        for name, value in vars(import_module(f"millstream_server.{module}")).items():
            content = sorted(value) if isinstance(value, set | frozenset) else value
            text = ascii(getattr(content, "pattern", content))
            is_cache = hasattr(value, "__missing__")
            if name.isupper() and not is_cache and " at 0x" not in text:
                constants.add(text)
    return sha256("".join(sorted(constants)).encode()).hexdigest()[:16]


@pytest.mark.parametrize("name", [field.shown_name for field in STORED_FIELDS.values()])
def test_changed_rules_have_a_new_version(name):
    modules, version, digest = RULES[name]
    assert (RULES_VERSIONS[name], constants_digest(modules)) == (version, digest), (
        "increase the version if any line gets another value, and update the digest"
    )
