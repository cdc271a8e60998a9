"""The newest batches of a log, which readers get from memory."""

from hypothesis import given
from hypothesis import strategies as st

from millstream_server.storage.model.config import LogConfig
from millstream_server.storage.model.errors import StorageError
from tests.fakes.storage import Appender, begin_epoch, make_batch

ALL = 1 << 30


def appender_with(batches, config=None, **settings):
    appender = Appender(config=config, **settings)
    for number in range(batches):
        appender.append(make_batch((b"%d" % number * 100, b"second")))
    return appender


@given(st.integers(0, 20), st.integers(1, 3000), st.integers(0, 22))
def test_memory_returns_the_same_bytes_as_the_file(offset, bytes_max, end_offset):
    log = appender_with(10).log
    stored = log.read(offset, bytes_max, end_offset)
    found = log.read_recent(offset, bytes_max, end_offset)
    if offset % 2 or not 0 < len(stored) <= bytes_max:
        assert found is None
    else:
        assert found.data == stored == log.read(offset, ALL, found.next_offset)


def test_a_batch_is_not_returned_before_it_is_written():
    appender = appender_with(1)
    appender.submit()
    assert appender.log.read_recent(2, ALL, ALL) is None
    assert appender.log.read_recent(0, ALL, ALL).next_offset == 2


def test_all_logs_share_the_budget_and_the_oldest_batches_leave_first():
    appender = appender_with(3, recent_bytes_max=3000)
    assert appender.log.read_recent(0, ALL, ALL).next_offset == 6
    other = appender.directory.create_log(bytes(16), 1, appender.config)
    begin_epoch(appender.directory, other, 1)
    other.stage([make_batch((bytes(600),))], 1, 0)
    kept = [offset for offset in (0, 2, 4) if appender.log.read_recent(offset, ALL, ALL)]
    assert kept == [2, 4]


def test_the_batch_of_a_failed_append_is_never_returned():
    appender = appender_with(1)
    appender.files.capacity_bytes = 0
    appender.stage(make_batch((b"first try",)))
    appender.stage(make_batch((b"behind it",)))
    appender.executor.run()
    appender.files.capacity_bytes = ALL
    appender.append(make_batch((b"a", b"b", b"c")))
    assert appender.log.read_recent(3, ALL, ALL) is None
    assert appender.log.read_recent(2, ALL, ALL).data == appender.log.read(2, ALL, ALL)


def test_truncated_and_deleted_batches_are_not_returned():
    log = appender_with(5).log
    log.delete_before(4)
    assert log.read_recent(2, ALL, ALL) is None
    log.truncate_to(8)
    assert log.read_recent(8, ALL, ALL) is None


def test_batches_of_rolled_segments_are_left_to_the_file():
    log = appender_with(20, LogConfig(preallocate_bytes=0, segment_bytes=2000)).log
    assert log.segment_count > 1
    assert log.read_recent(0, ALL, ALL) is None


def test_an_offline_log_returns_nothing():
    log = appender_with(1).log
    log.fail(StorageError("offline"))
    assert log.read_recent(0, ALL, ALL) is None
