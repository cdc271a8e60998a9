"""Files that were sealed with another table of formats give current results, with little work."""

from functools import cache
from random import Random

import pyarrow.parquet as pq
import pytest

from millstream_server.sealing.format_changes import doubtful_groups
from millstream_server.sealing.format_changes.recording import current_recording, recorded_table
from millstream_server.sealing.parquet.writer import SealedFileWriter
from millstream_server.search.language.parser import parse_query
from tests.fakes import sealed_files, sealed_search
from tests.fakes.odd_lines import Records, odd_query
from tests.fakes.other_tables import EDITS, edited_table, lines_for_edits, modules_with
from tests.fakes.sealed_files import Batches, Disk, rows_in
from tests.fakes.sealed_search import ArchivedLog, SealedLog, UnsealedLog
from tests.fakes.stored_segments import GOLDEN, TIME_MS, Work, check_segment, golden

pytestmark = pytest.mark.slow

COUNTED = ("level", "level", "service", "host", "status", "n")
BY_LEVEL = {"fields": ["level"]}
USUAL = b"2026-01-31 12:00:00,123 INFO no stock"
BILLED = b"billing|error|7|2026-01-31T12:00:00.123456Z|no stock"


@cache
def runner_with(*edits):
    [run] = modules_with(edited_table(*edits), "sealing.worker.run")
    return run.run_job


def with_table(edits, seal):
    """Call a function that seals, as a broker with an edited table would."""
    with pytest.MonkeyPatch.context() as patch:
        for module in (sealed_files, sealed_search):
            patch.setattr(module, "run_job", runner_with(*edits))
        return seal()


def batches_of(lines, size=20):
    batches = Batches()
    for start in range(0, len(lines.values), size):
        headers = lines.headers and lines.headers[start : start + size]
        batches.add(lines.values[start : start + size], headers=headers, base_timestamp_ms=TIME_MS)
    return batches


def random_case(seed):
    """Return some edits, and lines."""
    random = Random(seed)
    return random, random.sample(list(EDITS), (6, 1, 2)[seed % 3]), lines_for_edits(random, 100)


@pytest.mark.parametrize("seed", range(5))
async def test_searches_counts_and_statistics_follow_the_current_table(seed, tmp_path, monkeypatch):
    monkeypatch.setattr(doubtful_groups, "_USES_BEFORE_EXAMINATION", 1 + seed)
    random, edits, lines = random_case(seed)
    batches = batches_of(lines)
    stored = (SealedLog, ArchivedLog)[seed % 2]
    sealed = with_table(edits, lambda: stored(tmp_path, batches, group_bytes=8000))
    sealed.may_need_refresh = True
    unsealed = UnsealedLog(batches)
    parsed = list(map(lines.line, range(len(lines.values))))
    for _ in range(8):
        if random.random() < 0.3:
            sealed.restart_worker()
        query = random.choice(("", "level>=error", odd_query(random, COUNTED)))
        count = {"fields": random.sample(COUNTED, 1), "statistics": ["sum(status)"]}
        if random.random() < 0.7:
            del count["statistics"]
        expected = await unsealed.search(query, count=count)
        assert (await sealed.search(query, count=count)).counts == expected.counts, (query, count)
        if query and "statistics" not in count:
            hits = (await sealed.search(query)).hits
            assert hits == (await unsealed.search(query)).hits, query
            matches = parse_query(query).matches
            offsets = [offset for offset, line in enumerate(parsed) if matches(line)]
            assert sorted(hit.record.offset for hit in hits) == offsets, query


@pytest.mark.usefixtures("prompt_examinations")
@pytest.mark.parametrize("seed", range(5))
def test_columns_and_streams_are_current_before_and_after_a_merge_of_two_tables(seed):
    _, edits, lines = random_case(seed)
    lines = Records(lines.values[:200], lines.headers[:200])
    disk = Disk(group_bytes=6000)
    first, second = disk.divided(batches_of(lines), [8])
    other = with_table(edits, lambda: disk.rewrite(first))
    check_segment(disk, other, lines)
    merged = disk.rewrite(other, disk.rewrite(second))
    assert disk.open(merged).manifest.parser.table == current_recording()
    check_segment(disk, merged, lines)
    check_segment(disk, with_table(edits, lambda: disk.rewrite(merged)), lines)


@pytest.mark.full
@pytest.mark.usefixtures("prompt_examinations")
@pytest.mark.parametrize("name", ["other-table", "format-attributes"])
def test_a_stored_file_with_a_recorded_table_gives_current_results_after_a_refresh(name):
    values = pq.read_table(GOLDEN / name / "golden.parquet", columns=["value"])["value"]
    disk = Disk(group_bytes=20_000)
    source = golden(disk, name, len(values))
    rows = rows_in(disk.filled(source))
    headers = [[(each["name"].decode(), each["value"]) for each in row["headers"]] for row in rows]
    lines = Records([row["value"] for row in rows], headers)
    assert recorded_table(disk.open(source).manifest.parser.table).text_formats[0].name == "billing"
    check_segment(disk, disk.rewrite(source), lines)


def test_a_stored_table_keeps_the_attributes_that_release_0_4_lacks():
    disk = Disk()
    manifest = disk.open(golden(disk, "format-attributes", 100)).manifest
    table = recorded_table(manifest.parser.table)
    rows = {row.name: row for row in table.text_formats}
    assert rows["access"].quotes_request
    assert rows["rfc5424"].names_sender
    assert rows["rfc5424"].decoded.name == "facility"
    assert any(row.code_key and row.code_levels for row in table.keyed_formats)


def with_billed_lines(group_count, billed_groups, billed=BILLED):
    """Return batches for row groups of 50 lines. The lines have about the same size."""
    values = [USUAL.ljust(72)] * 50 * group_count
    for group in billed_groups:
        values[50 * group + 7] = billed.ljust(72)
    return batches_of(Records(values), 50)


async def levels_in(log):
    return {each.values[0]: each.count for each in (await log.search(count=BY_LEVEL)).counts}


@pytest.mark.parametrize("stored", [SealedLog, ArchivedLog])
async def test_a_count_reads_only_doubtful_groups_and_parses_only_outdated_rows(
    stored, tmp_path, monkeypatch
):
    batches = with_billed_lines(12, [5])
    log = with_table(["add a format"], lambda: stored(tmp_path, batches, group_bytes=4000))
    work = Work(monkeypatch)
    assert await levels_in(log) == {"INFO": 599, "": 1}
    assert work.read_groups == {5}
    assert set(map(bytes.strip, work.parsed_lines)) == {BILLED}
    assert not log.needs_refresh


async def test_the_starts_rule_out_a_format_without_a_literal(tmp_path, monkeypatch):
    batches = with_billed_lines(3, [1], b"@shop: ERROR no stock")
    log = with_table(["add a wrapper"], lambda: SealedLog(tmp_path, batches, group_bytes=4000))
    work = Work(monkeypatch)
    assert await levels_in(log) == {"INFO": 149, "": 1}
    assert work.read_groups == {1}
    assert log.needs_refresh


@pytest.mark.parametrize("stored", [SealedLog, ArchivedLog])
async def test_a_broad_change_parses_only_the_rows_that_the_prefilter_leaves(
    stored, tmp_path, monkeypatch
):
    failed = b"2026-01-31 12:00:00,123 7 ERROR no stock"
    batches = with_billed_lines(3, [1], failed)
    log = with_table(["alter a pattern"], lambda: stored(tmp_path, batches, group_bytes=4000))
    log.may_need_refresh = True
    work = Work(monkeypatch)
    counts = (await log.search("level>=error", count=BY_LEVEL)).counts
    assert [(each.values[0], each.count) for each in counts] == [("ERROR", 1)]
    assert set(map(bytes.strip, work.parsed_lines)) == {failed}


async def test_a_doubtful_group_that_is_often_used_is_cleared_and_not_read_again(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(doubtful_groups, "_USES_BEFORE_EXAMINATION", 2)
    batches = with_billed_lines(3, [])
    log = with_table(["alter a pattern"], lambda: SealedLog(tmp_path, batches, group_bytes=4000))
    work = Work(monkeypatch)
    for _ in range(4):
        assert await levels_in(log) == {"INFO": 150}
    assert work.read_groups == {0, 1, 2}
    work.read_groups.clear()
    assert await levels_in(log) == {"INFO": 150}
    assert not work.read_groups


async def test_a_file_with_the_current_table_has_no_doubtful_groups_to_look_for(
    tmp_path, monkeypatch
):
    log = SealedLog(tmp_path, with_billed_lines(2, [1]), group_bytes=4000)
    monkeypatch.delattr(doubtful_groups.DoubtfulGroups, "__init__")
    assert await levels_in(log) == {"INFO": 99, "": 1}
    assert len((await log.search("level=info")).hits) == 99


def test_a_refresh_copies_the_row_groups_without_outdated_rows(monkeypatch):
    disk = Disk(group_bytes=4000)
    batches = with_billed_lines(4, [2])
    source = with_table(["add a format"], lambda: disk.seal(batches))
    copied, copy = [], SealedFileWriter.copy

    def copying(writer, file, number, note):
        copied.append(number)
        copy(writer, file, number, note)

    monkeypatch.setattr(SealedFileWriter, "copy", copying)
    refreshed = disk.rewrite(source)
    assert copied == [0, 1, 3]
    assert disk.contents(refreshed) == disk.contents(disk.seal(batches))


@pytest.mark.usefixtures("prompt_examinations")
def test_a_changed_format_also_applies_to_lines_with_no_break_spaces():
    lines = Records(["@shop:\N{NARROW NO-BREAK SPACE}ERROR no stock".encode()])
    disk = Disk()
    source = with_table(["add a wrapper"], lambda: disk.seal(batches_of(lines)))
    assert disk.rows(source, ["level"]) == [{"level": "ERROR"}]
    check_segment(disk, source, lines)
