"""A file of parser version 1 gives the current results, although its columns are wrong."""

import shutil
from pathlib import Path

import numpy as np
import pyarrow as pa
import pytest
from msgspec.structs import astuple

from millstream_server.logs.columns.cells import IRREGULAR
from millstream_server.logs.fields.own_values.cells import cell_of
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.version import PARSER_VERSION
from millstream_server.sealing.columns.arrow import from_arrow, stored_names
from millstream_server.sealing.parquet.derived import stored_columns
from millstream_server.storage.sealed.jobs import VerifyJob
from tests.fakes.odd_lines import Records
from tests.fakes.parser_version_lines import CORRECTED, GROUP_BYTES, HEADERS, TIME_MS, USUAL, VALUES
from tests.fakes.sealed_files import Batches, Disk
from tests.fakes.sealed_search import ArchivedLog, UnsealedLog
from tests.fakes.stored_segments import GOLDEN, Work, check_segment, golden, opened

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("prompt_examinations")]

QUERIES = ("", "level>=error", "service=mail", "status!=200", "n===2")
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
        *({"query": query} for query in QUERIES),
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
def test_cells_streams_and_nanoseconds_are_current_after_a_rewrite(version):
    disk = Disk(group_bytes=GROUP_BYTES)
    source = golden(disk, f"parser-{version}", len(VALUES))
    assert not disk.run(VerifyJob(source.paths)).needs_refresh  # An upload requires this.
    if version == PARSER_VERSION:
        check_segment(disk, source, LINES)
    else:
        assert not opened(disk, source).columns_for(["n", "level"])
    rewritten = disk.rewrite(source)
    assert disk.open(rewritten).manifest.parser.version == PARSER_VERSION
    check_segment(disk, rewritten, LINES)


async def test_the_text_index_of_an_earlier_version_rules_out_row_groups(tmp_path, monkeypatch):
    log = archived(tmp_path, 1)
    work = Work(monkeypatch)
    assert len((await log.search("expected")).hits) == 1
    assert work.read_groups == {1}
