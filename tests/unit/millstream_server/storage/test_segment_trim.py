"""Deleted records leave the disk even if they share a segment or a batch with retained ones."""

import pytest
from msgspec.structs import replace
from structlog.testing import capture_logs

from millstream_metadata.clock.timeline import Timeline
from tests.fakes.compacting import rows_of
from tests.fakes.memory_files import MemoryFiles
from tests.fakes.storage import Appender, make_batch
from tests.fakes.trimming import (
    LINES,
    batch_of_lines,
    leave_free,
    readable_lines,
    retain,
    stored_lines,
    with_lines,
)

pytestmark = pytest.mark.slow

MIB = 1024 * 1024
COUNT = 80


def filled(limit):
    """A log with one segment of 8 MB, whose limit has just been lowered."""
    appender = Appender(MemoryFiles())
    for number in range(COUNT):
        appender.append(make_batch([b"%100000d" % number], producer_id=7, base_sequence=number))
    lower(appender, limit)
    return appender


def lower(appender, limit):
    appender.log.configure(replace(appender.config, retention_bytes=limit, segment_bytes=MIB))


def numbers(appender):
    rows = rows_of(appender.log)
    assert all(offset == int(value) for offset, _, value in rows)
    return [offset for offset, _, _ in rows]


@pytest.mark.parametrize("kept", [0, 1, 30])
def test_the_newest_records_stay_and_the_disk_space_of_the_others_is_freed(kept):
    appender = filled(kept * 100_000)
    retain(appender)
    assert numbers(appender) == list(range(COUNT - kept, COUNT))
    assert appender.files.used_bytes() < (kept + 1) * 100_000
    appender.append(make_batch([b"%d" % COUNT], producer_id=7, base_sequence=COUNT))
    assert numbers(appender)[-1] == COUNT


def test_a_segment_that_is_little_above_the_limit_is_not_copied():
    appender = filled(7_500_000)
    retain(appender)
    assert appender.log.start_offset == 0


def test_records_above_the_high_watermark_stay():
    appender = filled(MIB)
    retain(appender, end_offset=10)
    assert appender.log.start_offset <= 10


@pytest.mark.sampled
@pytest.mark.parametrize("kept", [30, 60])
def test_a_full_disk_keeps_all_records_within_the_limit(kept):
    appender = filled(kept * 100_000)
    leave_free(appender, 300_000)
    retain(appender)
    assert numbers(appender) == list(range(COUNT - kept, COUNT))
    assert appender.files.used_bytes() < (kept + 1) * 100_000


def test_a_trim_that_cannot_copy_one_batch_warns_once_and_resumes_later():
    appender = filled(3_000_000)
    leave_free(appender, 50_000)
    with capture_logs() as logged:
        retain(appender)
        retain(appender)
    assert sum(entry["event"].startswith("disk is too full") for entry in logged) == 1
    assert appender.log.key in appender.directory.retention_due
    appender.files.capacity_bytes = None
    retain(appender)
    assert numbers(appender) == list(range(50, COUNT))
    assert appender.files.used_bytes() < 3_100_000


def test_records_can_be_deleted_from_a_disk_without_a_free_byte():
    appender = filled(None)
    appender.log.flush()
    leave_free(appender, 0)
    appender.log.delete_before(COUNT)
    retain(appender)
    assert appender.files.used_bytes() < 10_000


@pytest.mark.parametrize("is_full", [False, True])
@pytest.mark.parametrize("starts", [[3], [10], [3, 4], [15, 20, 47], [99]])
def test_exactly_the_deleted_records_leave_the_disk(starts, is_full):
    appender = with_lines()
    for start in starts:
        if is_full:
            leave_free(appender, 6_000)
        appender.log.delete_before(start)
        retain(appender)
        assert stored_lines(appender.files) == readable_lines(appender) == list(range(start, LINES))


def test_a_trimmed_batch_is_not_copied_again_and_is_still_recognized_as_a_duplicate():
    appender = with_lines()
    appender.log.delete_before(95)
    retain(appender)
    names = [segment.name for segment in appender.log.segments.all]
    appender.files.release_locks()
    again = Appender(appender.files)
    retain(again)
    assert [segment.name for segment in again.log.segments.all] == names
    [verdict] = again.log.check_producers([batch_of_lines(90).header], 0)
    assert verdict.base_offset == 90


def test_frequent_small_trims_are_combined():
    appender, copies = filled(None), set()
    for start in range(1, 21):
        appender.log.delete_before(start)
        retain(appender)
        copies.add(appender.log.segments.all[0].name)
    assert len(copies) <= 4
    retain(appender, now_ms=20_000)
    assert appender.log.segments.all[0].base_offset == 20


def test_a_trim_is_abandoned_when_its_segment_is_deleted():
    appender = filled(5_000_000)
    appender.log.retain(Timeline(2000), COUNT)
    assert appender.log.is_trimming
    appender.log.delete_before(COUNT)
    retain(appender)
    assert appender.files.used_bytes() < 10_000


def test_deleting_all_records_frees_the_active_segment():
    appender = filled(None)
    appender.log.delete_before(COUNT)
    retain(appender)
    assert appender.log.size_bytes == 0
