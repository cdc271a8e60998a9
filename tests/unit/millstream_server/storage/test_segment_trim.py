"""Retention after retention.bytes was lowered to less than the size of one segment."""

from random import Random

import pytest
from msgspec.structs import replace
from structlog.testing import capture_logs

from tests.fakes.compacting import rows_of
from tests.fakes.memory_files import MemoryFiles
from tests.fakes.storage import Appender, make_batch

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


def retain(appender, end_offset=COUNT):
    while appender.log.retain(2000, end_offset) or appender.log.is_trimming:
        pass
    while appender.directory.trash.free_some():
        pass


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


def test_raising_the_limit_again_cancels_the_trim():
    appender = filled(5_000_000)
    appender.log.retain(2000, COUNT)
    assert appender.log.is_trimming
    lower(appender, None)
    retain(appender)
    assert numbers(appender) == list(range(COUNT))
    assert not [path for path in appender.files.paths() if path.endswith(".tmp")]


@pytest.mark.parametrize(
    ("limit", "free", "kept"),
    [(3_000_000, 1_100_000, 5), (3_000_000, 50_000, 0), (6_000_000, 50_000, 80)],
)
def test_a_full_disk_keeps_what_fits_if_most_of_the_segment_is_due(limit, free, kept):
    appender = filled(limit)
    appender.files.capacity_bytes = appender.files.used_bytes() + free
    with capture_logs() as logged:
        retain(appender)
    assert numbers(appender) == list(range(COUNT - kept, COUNT))
    assert [entry for entry in logged if entry["event"].startswith("disk is too full")]


def test_deleting_all_records_frees_the_active_segment():
    appender = filled(None)
    appender.log.delete_before(COUNT)
    retain(appender)
    assert appender.log.size_bytes == 0


class PowerLoss(BaseException):
    pass


def test_a_power_loss_at_any_step_keeps_the_newest_records():
    template = filled(None)
    template.log.flush()
    template.files.release_locks()
    for step in range(1000):
        appender = Appender(template.files.copy())
        lower(appender, 300_000)
        left = iter(range(step))

        def before(operation, left=left):
            if (
                operation in ("write", "sync", "rename", "remove", "sync_directory")
                and next(left, None) is None
            ):
                raise PowerLoss

        appender.files.before = before
        try:
            retain(appender)
        except PowerLoss:
            appender.files.before = None
        else:
            break
        appender.files.power_loss(Random(step), keep=0.5)
        appender.files.release_locks()
        again = Appender(appender.files)
        assert numbers(again) in (list(range(COUNT)), [77, 78, 79])
        lower(again, 300_000)
        retain(again)
        assert numbers(again) == [77, 78, 79]
        assert again.log.size_bytes < 400_000
    assert step > 10
