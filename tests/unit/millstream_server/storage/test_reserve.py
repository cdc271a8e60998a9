"""How much disk space a log reserves for future appends."""

import pytest

from millstream_server.storage.model.config import LogConfig
from tests.fakes.memory_files import MemoryFiles
from tests.fakes.storage import Appender, make_batch

KIB = 1024


def appender_with(files: MemoryFiles | None = None, **settings: int) -> Appender:
    return Appender(files, LogConfig(**{"preallocate_bytes": 1024 * KIB, **settings}))


def append(appender: Appender, kib: int) -> None:
    appender.append(make_batch((b"x" * (kib * KIB),)))


def test_a_log_of_a_few_records_reserves_nothing_and_a_growing_one_its_own_size() -> None:
    appender = appender_with()
    log = appender.log
    append(appender, 40)
    append(appender, 1)
    assert log.reserved_bytes == 0
    while log.size_bytes < 8192 * KIB:
        append(appender, 100)
        assert log.reserved_bytes <= min(log.size_bytes, 1024 * KIB)
    assert log.reserved_bytes > 300 * KIB


def test_no_more_is_reserved_than_the_segment_can_hold() -> None:
    appender = appender_with(segment_bytes=300 * KIB)
    log = appender.log
    reserved = []
    for _ in range(25):
        append(appender, 11)
        reserved.append(log.reserved_bytes)
        assert log.size_bytes + log.reserved_bytes <= 300 * KIB
    assert max(reserved) > 64 * KIB


def test_a_closed_segment_frees_its_reserved_space() -> None:
    appender = appender_with(segment_bytes=500 * KIB)
    for _ in range(5):
        append(appender, 110)
    closed = appender.log.segments.all[0]
    assert closed.store.reserved_bytes == 0
    with closed.store.reading() as file:
        assert file.reserved() == 0


@pytest.mark.parametrize("clean", [True, False])
def test_a_stop_or_the_next_start_frees_reserved_space(clean: bool) -> None:
    appender = appender_with()
    for _ in range(4):
        append(appender, 100)
    assert appender.log.reserved_bytes
    path = appender.log.segments.active.store.path
    if clean:
        appender.directory.record_node_epoch(1)
        appender.directory.close()
        assert appender.files.open(path).reserved() == 0
    again = appender_with(appender.files)
    assert again.directory.clean_shutdown is clean
    assert again.log.reserved_bytes == 0
    assert again.files.open(path).reserved() == 0


def test_an_idle_log_whose_file_is_closed_frees_its_reserved_space() -> None:
    appender = appender_with()
    for _ in range(4):
        append(appender, 100)
    store = appender.log.segments.active.store
    assert store.reserved_bytes
    assert store.close_if_idle()
    assert appender.files.open(store.path).reserved() == store.reserved_bytes == 0
    append(appender, 100)
    assert appender.log.reserved_bytes
