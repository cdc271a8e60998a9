"""The files of releases 0.4.0 and 0.5.0 give the results of unsealed lines, in the same order.

Their columns, nanoseconds and summaries are from parser version 1, so a search must ignore them.
"""

import shutil

import pyarrow.parquet as pq
import pytest
from msgspec.structs import astuple

from millstream_server.backup.separate import segment_erasure
from millstream_server.storage.model.erased_offsets import ErasedOffsets, ErasedRun
from millstream_server.storage.model.offset_ranges import OffsetRange
from millstream_server.storage.sealed.jobs import SealedPaths
from tests.fakes.sealed_files import Disk
from tests.fakes.sealed_search import ArchivedLog, UnsealedLog
from tests.fakes.stored_segments import GOLDEN, golden
from tests.suites import cases

pytestmark = pytest.mark.slow

NAMES = cases(
    ["format-1", "format-2", "format-attributes", "json-labels", "other-table", "parser-1"],
    default=["format-1"],
)
SEARCHES = (
    {},
    {"limit": 7},
    {"limit": 7, "newest_first": True},
    {"query": "status=201 pod=shop-1", "newest_first": True},
    {"query": "level>=warn"},
    {"query": "NOT status"},
    {"count": {"fields": ["level", "service"], "interval_ms": 1000}},
    {"count": {"fields": ["pod"], "statistics": ["sum(status)", "sum(@bytes)"]}},
)


def stored(name, folder):
    """Return a golden file as an archived log, and as a source on a fake disk."""
    offsets = pq.read_table(GOLDEN / name / "golden.parquet", columns=["offset"])["offset"]
    disk = Disk()
    source = golden(disk, name, offsets[-1].as_py() + 1)
    assert disk.open(source).manifest.parser.version == 1
    log = ArchivedLog(folder, disk.filled(source))
    [paths] = log.segments.values()
    for path, suffix in zip(astuple(paths), ("outline", "parquet", "search"), strict=True):
        shutil.copy(GOLDEN / name / f"golden.{suffix}", path)
    return log, disk, source


async def assert_same_results(log, batches):
    unsealed = UnsealedLog(batches)
    for search in SEARCHES:
        found, expected = await log.search(**search), await unsealed.search(**search)
        assert (found.hits, found.counts) == (expected.hits, expected.counts), search


@pytest.mark.parametrize("name", NAMES)
async def test_an_old_archived_file_gives_the_results_of_unsealed_lines(name, tmp_path):
    log, disk, source = stored(name, tmp_path)
    log.may_need_refresh = True
    await assert_same_results(log, disk.filled(source))


@pytest.mark.parametrize("name", NAMES)
async def test_an_old_file_is_current_after_an_erasure_in_a_separate_backup(name, tmp_path):
    log, disk, source = stored(name, tmp_path)
    [(offsets, old)] = log.segments.items()
    new = log.segments[offsets] = SealedPaths(*(f"{path}.new" for path in astuple(old)))
    erased = ErasedOffsets([ErasedRun(5, 8, 1)])
    assert segment_erasure._erase(old, new, OffsetRange(0, offsets.stop), erased) is None
    await assert_same_results(log, disk.filled(disk.rewrite(source, erased=erased)))
