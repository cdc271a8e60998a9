"""The pages, vocabularies and tally blocks of format 4 stay readable."""

import json
import shutil
from pathlib import Path

import pytest
from msgspec.structs import astuple

from millstream_server.search.results.fields.collector import FieldCollector
from tests.fakes.field_lists import calls_of, listing
from tests.fakes.sealed_files import NOW_MS, Batches
from tests.fakes.sealed_search import SealedLog, UnsealedLog

pytestmark = pytest.mark.slow

GOLDEN = Path(__file__).parent / "golden" / "pages-and-tallies"


def line(row):
    message = "OOMKilled2" if row % 1500 == 700 else "the order was paid " * 11
    service = ("shop", "mail")[row % 2]
    return json.dumps({"service": service, "msg": message, "cart": {f"key{row % 49}": row % 3}})


def sealed_log(folder):
    """Return a large row group with two pages, and a small one."""
    batches = Batches()
    for first in range(0, 8000, 500):
        rows = range(first, first + 500)
        batches.add([line(row).encode() for row in rows], None, list(rows))
    return SealedLog(folder, batches, group_bytes=1_300_000)


async def test_the_golden_files_give_the_results_of_their_lines(tmp_path, monkeypatch):
    sealed = sealed_log(tmp_path)
    [paths] = sealed.segments.values()
    for path, suffix in zip(astuple(paths), ("outline", "parquet", "search"), strict=True):
        shutil.copy(GOLDEN / f"golden.{suffix}", path)
    unsealed = UnsealedLog(sealed.batches)
    assert (await sealed.search("oom")).hits == (await unsealed.search("oom")).hits != []
    counts = (await sealed.search("cart.key7=*", count={"fields": ["cart.key7"]})).counts
    assert {each.values[0]: each.count for each in counts} == {"0": 54, "1": 55, "2": 55}
    tallied = calls_of(FieldCollector, "_add_tallied", monkeypatch)
    since = str(NOW_MS + 1000)
    assert await listing(sealed, since=since) == await listing(unsealed, since=since)
    assert len(tallied) == 2
