"""A file of parser version 1 gives the current results, and keeps its index and its columns."""

import shutil
from pathlib import Path
from unittest.mock import Mock

import numpy as np
import pyarrow as pa
import pytest
from msgspec.structs import astuple

from millstream_server.logs.columns.cells import IRREGULAR
from millstream_server.logs.fields.corrections import steps
from millstream_server.logs.fields.own_values.cells import cell_of
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.version import PARSER_VERSION
from millstream_server.logs.parsers.matching.parser_set import ParserSet
from millstream_server.sealing.columns.arrow import from_arrow, stored_names
from millstream_server.sealing.format_changes import corrected_cells
from millstream_server.sealing.parquet.derived import stored_columns
from millstream_server.storage.sealed.jobs import VerifyJob
from tests.fakes.corrected_lines import CORRECTED, GROUP_BYTES, HEADERS, TIME_MS, USUAL, VALUES
from tests.fakes.odd_lines import Records
from tests.fakes.parsed_lines import rule
from tests.fakes.sealed_files import Batches, Disk
from tests.fakes.sealed_search import ArchivedLog, UnsealedLog
from tests.fakes.stored_segments import GOLDEN, Work, check_segment, golden, opened

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("prompt_examinations")]

LINES = Records(VALUES, HEADERS)
BATCHES = Batches().add(VALUES, headers=HEADERS, base_timestamp_ms=TIME_MS)


def archived(folder, version):
    log = ArchivedLog(folder, BATCHES)
    log.may_need_refresh = True
    [paths] = log.segments.values()
    for path, suffix in zip(astuple(paths), ("outline", "parquet", "search"), strict=True):
        shutil.copy(GOLDEN / f"parser-{version}" / f"golden.{suffix}", Path(path))
    return log


def test_each_example_has_a_wrong_stored_cell():
    disk = Disk()
    file = disk.open(golden(disk, "parser-1", len(VALUES)))
    columns = stored_columns(file)
    table = from_arrow(columns, pa.table(file.read_groups([0, 1], stored_names(columns))))
    for row, (name, text, _) in enumerate(CORRECTED, len(USUAL)):
        [stored] = table.cells(name).at(np.array([row]))
        assert stored not in (IRREGULAR, cell_of(LineField(name).read(LINES.line(row)))), text


@pytest.mark.parametrize("version", [1, 2])
async def test_an_archived_file_gives_the_results_of_unsealed_lines(version, tmp_path):
    log = archived(tmp_path, version)
    unsealed = UnsealedLog(BATCHES)
    searches = [
        *({"query": query} for query in ("level>=error", "service=mail", "status!=200", "n===2")),
        *({"count": {"fields": [name]}} for name in sorted({each.field for each in CORRECTED})),
        {"count": {"statistics": ["sum(n)"]}},
    ]
    for search in searches:
        expected = await unsealed.search(**search)
        log.restart_worker()
        for _ in range(2):
            found = await log.search(**search)
            assert (found.hits, found.counts) == (expected.hits, expected.counts), search


@pytest.mark.parametrize("version", [1, 2])
@pytest.mark.usefixtures("golden_unicode")
def test_cells_streams_and_nanoseconds_are_current_before_and_after_a_rewrite(version):
    disk = Disk(group_bytes=GROUP_BYTES)
    source = golden(disk, f"parser-{version}", len(VALUES))
    assert not disk.run(VerifyJob(source.paths)).needs_refresh  # An upload requires this.
    check_segment(disk, source, LINES)
    rewritten = disk.rewrite(source)
    assert disk.open(rewritten).manifest.parser.version == PARSER_VERSION
    check_segment(disk, rewritten, LINES)


def test_a_correction_leaves_the_other_fields_of_its_line_in_use():
    disk = Disk()
    table = opened(disk, golden(disk, "parser-1", len(VALUES))).fields([0, 1], ["n", "level"])
    assert table.cells("n").irregular().argmax() == len(USUAL)
    assert not table.cells("level").irregular()[: len(USUAL) + 1].any()


async def test_unaffected_lines_are_read_once_and_never_parsed(tmp_path, monkeypatch):
    log = archived(tmp_path, 1)
    work = Work(monkeypatch)
    await log.search(count={"fields": ["level"]})
    assert work.read_groups == {0, 1}
    work.read_groups.clear()
    await log.search(count={"fields": ["level"]})
    assert 0 not in work.read_groups
    assert USUAL[0] not in work.parsed_lines


async def test_the_text_index_of_an_earlier_version_rules_out_row_groups(tmp_path, monkeypatch):
    log = archived(tmp_path, 1)
    work = Work(monkeypatch)
    assert len((await log.search("expected")).hits) == 1
    assert work.read_groups == {1}


def test_a_later_version_does_not_rely_on_the_corrections(monkeypatch):
    monkeypatch.setattr(steps, "PARSER_VERSION", PARSER_VERSION + 1)
    disk = Disk()
    assert not opened(disk, golden(disk, "parser-1", len(VALUES))).columns_for(["level"])


@pytest.mark.parametrize("service", ["pay", "mail", "shop"])
async def test_a_new_parser_makes_a_count_parse_only_its_own_service(
    service, tmp_path, monkeypatch
):
    log = archived(tmp_path, 1)
    unsealed = UnsealedLog(BATCHES)
    added = rule(where=f"service={service}", format="<level> <message>", levels={"paid": "error"})
    log.parsers = unsealed.parsers = ParserSet([added])
    count = {"fields": ["level", "service"]}
    expected = (await unsealed.search(count=count)).counts
    parse = Mock(wraps=corrected_cells.ParsedLines)
    monkeypatch.setattr(corrected_cells, "ParsedLines", parse)
    assert (await log.search(count=count)).counts == expected
    parsed = {value for call in parse.call_args_list for value in call.args[0].values.to_pylist()}
    assert (USUAL[0] in parsed) == (service == "shop")
