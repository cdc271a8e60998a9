"""Periods cover every timestamp, and their stored forms stay readable."""

from pathlib import Path
from random import Random

from millstream_server.archive.manifests.format import decode_page, encode, total_of
from millstream_server.storage.checkpoints.eviction_checkpoint import EVICTED_FILE, read_evicted
from millstream_server.storage.model.evicted import EvictedPart, EvictedTimes
from millstream_server.storage.model.periods import GAP_MS_MIN, bounds_within, merged, union
from tests.fakes.memory_files import MemoryFiles

GOLDEN = Path(__file__).parent / "golden"
NOW_MS, YEAR_MS = 1_700_000_000_000, 365 * 86_400_000
PERIODS = ((NOW_MS, NOW_MS + 9), (NOW_MS + YEAR_MS, NOW_MS + YEAR_MS))


def test_merged_periods_are_few_and_cover_all_their_sources():
    random = Random(0)
    for _ in range(300):
        starts = [random.randrange(-50, 50) * GAP_MS_MIN for _ in range(random.randint(1, 30))]
        sources = [(start, start + random.randrange(4 * GAP_MS_MIN)) for start in starts]
        periods = merged(sources)
        times = [time for period in periods for time in period]
        assert len(periods) <= 8
        assert times == sorted(times)
        for first, last in sources:
            assert any(start <= first and last <= end for start, end in periods)


def test_the_longest_gaps_remain():
    periods = merged((time, time) for time in [*range(0, YEAR_MS, YEAR_MS // 50), 2 * YEAR_MS])
    assert bounds_within(periods, range(YEAR_MS, 2 * YEAR_MS)) is None


def test_a_period_includes_both_of_its_ends():
    assert bounds_within(PERIODS, range(NOW_MS + 9, NOW_MS + YEAR_MS)) == PERIODS[0]
    assert bounds_within(PERIODS, range(NOW_MS + 10, NOW_MS + YEAR_MS + 1)) == PERIODS[1]


def test_one_part_without_periods_makes_those_of_the_whole_unknown():
    assert union([PERIODS[1:], PERIODS[:1]]) == PERIODS
    assert union([PERIODS, ()]) == ()


def test_the_golden_page_has_a_segment_with_periods_and_one_in_the_form_of_release_0_6():
    data = (GOLDEN / "page-with-periods.json").read_bytes()
    page = decode_page(data)
    assert [segment.periods_ms for segment in page.segments] == [(), PERIODS]
    assert total_of(page.segments, 0, 20).periods_ms == ()
    assert encode(page) == data


def test_the_golden_eviction_checkpoints_with_and_without_times_are_read():
    files = MemoryFiles()
    files.make_directory("/log")
    for name, times in (("0.6.0", None), ("times", EvictedTimes(PERIODS, NOW_MS + 10))):
        file = files.open(f"/log/{EVICTED_FILE}", create=True)
        file.write(0, [(GOLDEN / f"evicted-{name}.bin").read_bytes()])
        assert read_evicted(files, "/log") == EvictedPart(0, 20, ((1, 0),), NOW_MS + YEAR_MS, times)
