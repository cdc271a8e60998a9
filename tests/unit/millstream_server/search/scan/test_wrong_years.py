"""Lines with a wrong year are always found, and cost the searches of other times nothing."""

import shutil
from pathlib import Path
from random import Random

import pytest
from msgspec.structs import astuple

from millstream_server.sealing.parquet.reader import SealedFile
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.sealed_search import ArchivedLog, SealedLog, UnsealedLog
from tests.fakes.stored_batches import stored_batch

pytestmark = pytest.mark.slow

GOLDEN = Path(__file__).parents[2] / "sealing" / "golden" / "periods"
MINUTE_MS = 60_000
YEAR_MS = 365 * 86_400_000


def batches_at(times_ms):
    records = [(at, ms, None, b"INFO line %d" % at, []) for at, ms in enumerate(times_ms)]
    return [stored_batch([record]) for record in records]


def one_device():
    """A line a minute. Of every ten, one is a year ahead and one is a year behind."""
    errors_ms = {3: YEAR_MS, 7: -YEAR_MS}
    return batches_at(NOW_MS + at * MINUTE_MS + errors_ms.get(at % 10, 0) for at in range(200))


def offsets_of(response):
    return [hit.record.offset for hit in response.hits]


@pytest.mark.parametrize("is_golden", [False, True])
async def test_a_search_reads_only_the_row_groups_with_lines_in_its_range(
    tmp_path, monkeypatch, is_golden
):
    sealed = SealedLog(tmp_path, one_device(), group_bytes=1000)
    [paths] = sealed.segments.values()
    if is_golden:
        for path, suffix in zip(astuple(paths), ("outline", "parquet", "search"), strict=True):
            shutil.copy(GOLDEN / f"golden.{suffix}", path)
    read, read_groups = set(), SealedFile.read_groups

    def noting(file, groups, *arguments, **options):
        assert len(file.groups) > 3
        read.update(groups)
        return read_groups(file, groups, *arguments, **options)

    monkeypatch.setattr(SealedFile, "read_groups", noting)
    for offset, error_ms in ((105, 0), (103, YEAR_MS), (107, -YEAR_MS)):
        read.clear()
        sealed.restart_worker()
        time_ms = NOW_MS + offset * MINUTE_MS + error_ms
        assert offsets_of(await sealed.search(since=str(time_ms), until=str(time_ms + 1))) == [
            offset
        ]
        assert len(read) == 1


@pytest.mark.parametrize("stored", [SealedLog, ArchivedLog])
async def test_no_time_range_misses_a_line_with_a_wrong_clock(stored, tmp_path):
    random = Random(stored.__name__)
    times_ms = [NOW_MS + at * MINUTE_MS for at in range(300)]
    for at in random.sample(range(300), 90):
        times_ms[at] += random.randint(-20, 20) * random.choice((30 * MINUTE_MS, YEAR_MS))
    batches = batches_at(times_ms)
    sealed = stored(tmp_path, batches, files=2, group_bytes=1500 if stored is SealedLog else 300)
    unsealed = UnsealedLog(batches)
    sealed.is_late = lambda: random.random() < 0.1
    for _ in range(40):
        ends_ms = sorted(time_ms + random.randint(0, 1) for time_ms in random.sample(times_ms, 2))
        request = {"newest_first": random.random() < 0.5, "limit": random.choice((None, 1, 7))}
        for name, end_ms in zip(("since", "until"), ends_ms, strict=True):
            if random.random() < 0.8:
                request[name] = str(end_ms)
        cursor = b""
        for _ in range(3 if request["limit"] else 1):
            found = await sealed.search(**request, cursor=cursor)
            assert found.hits == (await unsealed.search(**request, cursor=cursor)).hits, request
            cursor = found.cursor
