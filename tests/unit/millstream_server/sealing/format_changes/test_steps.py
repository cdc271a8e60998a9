"""Sealed files keep their columns across several versions of the parser.

The tests simulate the next version, in which a pair in a sentence no longer gives the field ``n``.
"""

import shutil
import sys
from contextlib import contextmanager

import numpy as np
import pytest
from msgspec.structs import astuple

from millstream_server.logs.derived_fields.fields import PATTERN
from millstream_server.logs.fields.corrections import steps
from millstream_server.logs.fields.corrections.correction import Correction
from millstream_server.logs.fields.extraction.locations import PAIR_SOURCES
from millstream_server.logs.fields.own_values import precedence
from millstream_server.logs.fields.version import PARSER_VERSION
from millstream_server.sealing.columns.derived_blocks import STORED_FIELDS
from millstream_server.sealing.format_changes.parser_changes import file_changes
from millstream_server.storage.sealed.jobs import VerifyJob
from tests.fakes.corrected_lines import GROUP_BYTES, HEADERS, TIME_MS, USUAL, VALUES
from tests.fakes.odd_lines import Records
from tests.fakes.sealed_files import Batches, Disk
from tests.fakes.sealed_search import ArchivedLog, UnsealedLog
from tests.fakes.stored_segments import GOLDEN, Work, check_segment, golden, opened

pytestmark = pytest.mark.usefixtures("prompt_examinations")

BATCHES = Batches().add(VALUES, headers=HEADERS, base_timestamp_ms=TIME_MS)
#: Only the step from version 1 changes the level of this row.
ACCESS_ROW = VALUES.index(b'{"request":"GET /a HTTP/1.1","status":502}')
#: Only the simulated step changes ``n`` in this row.
PAIR_ROW = VALUES.index(b'{"level":"info","message":"ERROR the level is n=1"}')
SEARCHES = [
    *({"query": query} for query in ("n===1", "NOT n===1", "n>=2", "level>=error")),
    *({"count": {"fields": [name]}} for name in ("n", "level")),
    {"count": {"statistics": ["sum(n)"]}},
]
both_versions = pytest.mark.parametrize("version", [1, PARSER_VERSION], ids=["first", "present"])


def pairs_step(field, _parsers):
    return [Correction("n=", bool)] if field.name == "n" else []


@contextmanager
def parser_version(version, listed_steps):
    """Give the server another parser version, which takes no pair for the value of ``n``."""
    may_be_own = precedence._may_be_own

    def without_pairs(name, location):
        return may_be_own(name, location) and not (name == "n" and location.source in PAIR_SOURCES)

    def clear_caches():
        for cached in (precedence.roles_of, steps.corrections_since, file_changes):
            cached.cache_clear()

    with pytest.MonkeyPatch.context() as patch:
        for name, module in list(sys.modules.items()):
            if name.startswith("millstream_server.") and "PARSER_VERSION" in vars(module):
                patch.setattr(module, "PARSER_VERSION", version)
        patch.setattr(steps, "STEPS", listed_steps)
        patch.setattr(precedence, "_may_be_own", without_pairs)
        clear_caches()
        try:
            yield
        finally:
            clear_caches()


def next_version(step=pairs_step):
    return parser_version(PARSER_VERSION + 1, {**steps.STEPS, PARSER_VERSION: step})


def sealed_by(version, disk):
    return golden(disk, "parser-1", len(VALUES)) if version == 1 else disk.seal(BATCHES)


def archived_by(version, folder):
    log = ArchivedLog(folder, BATCHES, group_bytes=GROUP_BYTES)
    log.may_need_refresh = True
    if version == 1:
        [paths] = log.segments.values()
        for path, suffix in zip(astuple(paths), ("outline", "parquet", "search"), strict=True):
            shutil.copy(GOLDEN / "parser-1" / f"golden.{suffix}", path)
    return log


def irregular_rows(disk, source, name):
    segment = opened(disk, source)
    cells = segment.fields(range(len(segment.groups)), [name]).cells(name)
    return set(np.flatnonzero(cells.irregular()).tolist())


async def results_of(log):
    responses = [await log.search(**search) for search in SEARCHES]
    return [(response.hits, response.counts) for response in responses]


@both_versions
@pytest.mark.usefixtures("golden_unicode")
def test_a_file_keeps_its_columns_except_for_the_cells_that_later_steps_change(version):
    disk = Disk(group_bytes=GROUP_BYTES)
    source = sealed_by(version, disk)
    levels_before = irregular_rows(disk, source, "level")
    assert (ACCESS_ROW in levels_before) == (version == 1)
    assert PAIR_ROW not in irregular_rows(disk, source, "n")
    with next_version():
        outdated = irregular_rows(disk, source, "n")
        assert PAIR_ROW in outdated
        assert min(outdated) >= len(USUAL)
        assert irregular_rows(disk, source, "level") == levels_before
        assert not disk.run(VerifyJob(source.paths)).needs_refresh  # An upload requires this.
        check_segment(disk, source, Records(VALUES, HEADERS))


@both_versions
async def test_searches_of_an_older_file_give_the_results_of_the_next_version(version, tmp_path):
    log = archived_by(version, tmp_path)
    before = await results_of(UnsealedLog(BATCHES))
    with next_version():
        expected = await results_of(UnsealedLog(BATCHES))
        assert expected != before
        for _ in range(2):  # The second pass uses the summaries of the cleared row groups.
            assert await results_of(log) == expected


@both_versions
async def test_a_count_parses_only_the_lines_that_the_steps_since_its_file_select(
    version, tmp_path, monkeypatch
):
    log = archived_by(version, tmp_path)
    work = Work(monkeypatch)
    with next_version():
        await log.search(count={"fields": ["n", "level"]})
    assert VALUES[PAIR_ROW] in work.parsed_lines
    assert (VALUES[ACCESS_ROW] in work.parsed_lines) == (version == 1)
    assert USUAL[0] not in work.parsed_lines


@both_versions
@pytest.mark.parametrize("name", ["time", "n"])
def test_only_a_later_correction_of_the_time_derives_nanoseconds_again(version, name, monkeypatch):
    def step(field, _parsers):
        return [Correction("paid it")] if field.name == name else []

    disk = Disk(group_bytes=GROUP_BYTES)
    source = sealed_by(version, disk)
    work = Work(monkeypatch)
    with next_version(step):
        segment = opened(disk, source)
        segment.record_nanos([0], segment.numbers([0], "nanos"))
    assert (USUAL[0] in work.parsed_lines) == (name == "time")


def test_the_cell_blocks_of_an_earlier_version_are_ignored():
    """No correction describes the derived fields."""
    disk = Disk()
    source = disk.seal(Batches().add(USUAL * 10))
    [pattern] = [name for name, field in STORED_FIELDS.items() if field.shown_name == PATTERN]
    assert pattern in opened(disk, source).fields([0], [pattern]).columns
    with next_version():
        assert pattern not in opened(disk, source).fields([0], [pattern]).columns


@pytest.mark.parametrize(
    ("version", "reader_version", "unlisted"),
    [
        pytest.param(1, PARSER_VERSION + 1, 1, id="older than the first step"),
        pytest.param(1, PARSER_VERSION + 1, PARSER_VERSION, id="a later step is missing"),
        pytest.param(PARSER_VERSION, PARSER_VERSION + 1, PARSER_VERSION, id="its step is missing"),
        pytest.param(PARSER_VERSION, PARSER_VERSION - 1, None, id="newer than the reader"),
    ],
)
async def test_the_columns_of_an_unlisted_version_are_ignored(
    version, reader_version, unlisted, tmp_path
):
    disk = Disk()
    source, log = sealed_by(version, disk), archived_by(version, tmp_path)
    listed = {each: pairs_step for each in range(1, reader_version) if each != unlisted}
    with parser_version(reader_version, listed):
        assert not opened(disk, source).columns_for(["n", "level"])
        assert await results_of(log) == await results_of(UnsealedLog(BATCHES))
