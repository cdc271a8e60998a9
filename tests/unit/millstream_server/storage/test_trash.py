"""Disk space is freed in short steps, without delaying appends and reads."""

import errno

import pytest

from millstream_server.storage.model.config import LogConfig
from millstream_server.storage.model.errors import OffsetOutOfRangeError, StorageError
from tests.fakes.memory_files import Fault
from tests.fakes.storage import TOPIC_ID, Appender, make_batch

MIB = 1024 * 1024
SMALL = LogConfig(preallocate_bytes=0, segment_bytes=1500)


def filled(batches: int = 6, **settings: int) -> Appender:
    appender = Appender(config=SMALL, **settings)
    for _ in range(batches):
        appender.append(make_batch((b"x" * 1000,)))
    return appender


def set_aside(appender: Appender) -> list[str]:
    return [path for path in appender.files.paths() if ".deleted" in path]


def test_a_large_file_is_shortened_step_by_step() -> None:
    appender = filled()
    appender.log.delete_before(1)
    [path] = [path for path in set_aside(appender) if path.endswith(".log.deleted")]
    appender.files.damage(path, bytes(80 * MIB))
    sizes = []
    while appender.directory.trash.free_some():
        sizes.append(len(appender.files.content(path)))
    assert sizes == [48 * MIB, 16 * MIB]
    assert set_aside(appender) == []


@pytest.mark.parametrize(
    ("appended_per_s", "freed"), [(1000, MIB // 2), (16 * MIB, 4 * MIB), (900 * MIB, 32 * MIB)]
)
def test_a_step_follows_the_rate_of_appends(appended_per_s, freed) -> None:
    appender = filled()
    appender.log.delete_before(1)
    [path] = [path for path in set_aside(appender) if path.endswith(".log.deleted")]
    appender.files.damage(path, bytes(40 * MIB))
    assert appender.directory.trash.free_some(appended_per_s)
    assert len(appender.files.content(path)) == 40 * MIB - freed


def test_many_files_take_several_steps() -> None:
    appender = filled(batches=100)
    appender.log.delete_before(100)
    left = [len(set_aside(appender))]
    while appender.directory.trash.free_some():
        left.append(len(set_aside(appender)))
    assert left == sorted(set(left), reverse=True)
    assert len(left) > 2
    assert set_aside(appender) == []


def test_the_log_of_a_deleted_topic_is_kept_for_a_while_and_segments_are_not() -> None:
    appender = filled(deleted_log_keep_ms=1000)
    other = appender.directory.create_log(TOPIC_ID, 1, SMALL)
    appender.directory.set_aside_log(TOPIC_ID, 1)
    appender.log.delete_before(3)
    assert not appender.directory.trash.free_some()
    assert {path.startswith(f"{other.path}.") for path in set_aside(appender)} == {True}
    appender.clock.advance(1000)
    while appender.directory.trash.free_some():
        pass
    assert set_aside(appender) == []


def test_a_file_that_cannot_be_removed_does_not_delay_others() -> None:
    appender = filled()
    appender.log.delete_before(5)
    stuck = set_aside(appender)[0]
    appender.files.faults.append(Fault("remove", stuck, errno.EACCES))
    with pytest.raises(StorageError, match="removing"):
        appender.directory.trash.free_some()
    with pytest.raises(StorageError, match="removing"):
        appender.directory.trash.free_some()
    assert set_aside(appender) == [stuck]
    appender.files.faults.clear()
    assert not appender.directory.trash.free_some()
    assert set_aside(appender) == []


def test_a_read_of_a_segment_that_is_being_removed_is_refused_and_reports_no_damage() -> None:
    appender = filled()
    files, log = appender.files, appender.log
    path = log.segments.all[0].store.path

    def overtake(operation: str) -> None:
        if operation == "read":  # the file is open
            files.before = None
            log.delete_before(2)
            files.damage(path + ".deleted", b"")

    files.before = overtake
    with pytest.raises(OffsetOutOfRangeError):
        log.read(0, 1000, 6)
    assert log.failure is None


def test_a_search_by_time_continues_after_a_segment_that_is_being_removed() -> None:
    appender = filled()
    files, log = appender.files, appender.log
    path = log.segments.all[0].store.path

    def overtake(operation: str) -> None:
        if operation == "read":
            files.before = None
            log.delete_before(2)
            files.damage(path + ".deleted", b"")

    files.before = overtake
    found = log.find_offset(0, 6)
    assert found is not None
    assert found.offset == 2
