"""Compaction while the log is truncated, has records deleted, or runs out of disk space."""

from contextlib import suppress
from errno import ENOSPC

import pytest
from msgspec.structs import replace

from millstream_metadata.clock.timeline import Timeline
from millstream_server.storage.model.errors import StorageError
from tests.fakes.compacting import compact, keyed_batch, rows_of
from tests.fakes.memory_files import Fault
from tests.fakes.storage import Appender
from tests.unit.millstream_server.storage.test_compaction import CONFIG, log_with


def test_a_cut_at_the_end_of_a_closed_segment_during_a_compaction() -> None:
    """A follower truncates its records above the high watermark, and replicates from its new
    leader."""
    appender = Appender(config=replace(CONFIG, segment_bytes=1024))
    log = appender.log
    for number in range(5):
        appender.append(keyed_batch([(b"a", b"%d" % number)]))
    appender.append(keyed_batch([(b"b", b"x" * 900)]))  # rolls a segment at offset 5
    log.flush()
    assert log.segments.active.base_offset == 5
    plan = log.plan_compaction(Timeline(10_000), 5, all_in_sync=True)
    assert plan is not None
    compaction = log.compaction(plan, Timeline(10_000), 1000)
    while (done := log.compact_some(compaction)) is None:
        pass
    assert log.truncate_to(5) == 5
    appender.append(keyed_batch([(b"c", b"new")]), epoch=2)
    log.replace_segments(done)
    assert (5, b"c", b"new") in rows_of(log)
    appender.append(keyed_batch([(b"d", b"newer")]), epoch=2)
    assert appender.errors == []
    assert rows_of(log)[-2:] == [(5, b"c", b"new"), (6, b"d", b"newer")]


def test_an_append_after_that_cut_does_not_take_the_directory_offline() -> None:
    appender = Appender(config=replace(CONFIG, segment_bytes=1024))
    log = appender.log
    for number in range(5):
        appender.append(keyed_batch([(b"a", b"%d" % number)]))
    appender.append(keyed_batch([(b"b", b"x" * 900)]))
    log.flush()
    plan = log.plan_compaction(Timeline(10_000), 5, all_in_sync=True)
    assert plan is not None
    compaction = log.compaction(plan, Timeline(10_000), 1000)
    while (done := log.compact_some(compaction)) is None:
        pass
    log.truncate_to(5)
    log.replace_segments(done)
    appender.append(keyed_batch([(b"c", b"new")]), epoch=2)
    assert appender.errors == []


def test_a_deleted_key_stays_deleted_after_a_cut_during_a_compaction() -> None:
    """After an unclean election, the new leader lacks the records that were being compacted."""
    config = replace(CONFIG, segment_bytes=1024, tombstone_retention_ms=1_000)
    appender = Appender(config=config)
    log = appender.log
    for number in range(5):
        appender.append(keyed_batch([(b"%d" % number, b"value")]))
    appender.append(keyed_batch([(b"x", b"x" * 900)]))
    log.flush()
    plan = log.plan_compaction(Timeline(10_000), 5, all_in_sync=True)
    assert plan is not None
    compaction = log.compaction(plan, Timeline(10_000), 1000)
    while not compaction.is_done:
        if (done := log.compact_some(compaction)) is not None:
            log.replace_segments(done)
    log.truncate_to(0)
    with suppress(StorageError):
        log.note_compacted(compaction)
    appender.append(keyed_batch([(b"k", b"value")]), epoch=2)
    appender.append(keyed_batch([(b"k", None)]), epoch=2)
    for number in range(8):
        appender.append(keyed_batch([(b"%d" % number, b"x" * 900)]), epoch=2)
    log.flush()
    compact(appender, now_ms=20_000)
    assert [row[2] for row in rows_of(log) if row[1] == b"k"] in ([], [None])


def test_retention_during_planning_does_not_take_the_log_offline() -> None:
    config = replace(CONFIG, compaction_lag_ms=1)
    appender = log_with([(b"a", b"1")], [(b"a", b"2")], [(b"a", b"3")], config=config)
    for name in appender.files.list_directory(appender.folder):
        if name.endswith(".timeindex"):
            appender.files.remove(f"{appender.folder}/{name}")
    appender.directory.close()
    again = Appender(appender.files, config=config)
    log = again.log
    second = log.segments.all[1].base_offset
    segment = log.segments.all[0]
    real = segment.load_times

    def load_times(end_offset: int) -> None:  # the directory's thread is faster
        segment.load_times = real  # type: ignore[method-assign]
        log.delete_before(second)
        real(end_offset)

    segment.load_times = load_times  # type: ignore[method-assign]
    with suppress(StorageError):
        log.plan_compaction(Timeline(10_000), log.written_end_offset, all_in_sync=True)
    assert log.failure is None


def test_points_that_could_not_be_saved() -> None:
    """The disk is full for a while. Then compaction merges batches around the durable recovery
    point."""
    config = replace(CONFIG, segment_bytes=1024)
    appender = Appender(config=config)
    log = appender.log
    for number in range(3):
        appender.append(keyed_batch([(b"a", b"%d" % number)]))
    log.flush()
    fault = Fault("open", "*log-points*", ENOSPC)
    appender.files.faults.append(fault)
    for number in range(3):
        appender.append(keyed_batch([(b"a", b"%d" % number)]))
    appender.append(keyed_batch([(b"b", b"x" * 900)]))
    log.flush()
    with suppress(StorageError):
        compact(appender)
    again = Appender(appender.files.copy(), config=config)  # it was killed
    assert again.log.failure is None, again.log.failure


def test_a_clock_that_was_wrong_for_a_moment_does_not_end_compaction() -> None:
    appender = Appender(config=replace(CONFIG, compaction_lag_ms=500))
    for number in range(4):
        now_ms = 10**13 if number == 0 else 1_000
        appender.append(keyed_batch([(b"a", b"%d" % number)]), now_ms=now_ms)
        appender.append(keyed_batch([(None, b"x" * 1900)]), now_ms=now_ms)
    appender.log.flush()
    assert compact(appender, now_ms=10**9)


def test_a_refused_sync_does_not_leave_a_segment_that_replaces_others_later() -> None:
    config = replace(CONFIG, segment_bytes=4000)
    appender = Appender(config=config)
    log = appender.log
    for number in range(3):
        for _ in range(2):
            appender.append(keyed_batch([(b"%d" % number, b"x" * 700)]))
        log.segments.roll()
    appender.append(keyed_batch([(b"z", b"1")]))
    log.flush()
    appender.files.faults.append(Fault("sync_directory", appender.folder, ENOSPC, times=1))
    with suppress(StorageError):
        compact(appender)
    appender.files.faults.clear()
    if log.failure is not None:
        return  # as after any other failed sync
    log.delete_before(2)
    compact(appender)
    left = rows_of(log)
    log.flush()
    again = Appender(appender.files.copy(), config=config)
    assert again.log.failure is None, again.log.failure
    assert rows_of(again.log) == left


def test_trash_does_not_take_a_segment_that_is_in_use() -> None:
    appender = Appender(config=replace(CONFIG, segment_bytes=1024))
    log = appender.log
    for number in range(5):
        appender.append(keyed_batch([(b"a", b"%d" % number)]))
    appender.append(keyed_batch([(b"b", b"x" * 900)]))
    log.flush()
    appender.files.faults.append(Fault("rename", "*/00000000000000000000.log", ENOSPC))
    assert compact(appender, end_offset=5)
    appender.files.faults.clear()
    log.truncate_to(5)
    appender.append(keyed_batch([(b"c", b"new")]), epoch=2)
    while appender.directory.trash.free_some():
        pass
    assert appender.files.exists(log.segments.active.store.path)


def test_a_refused_replacement_leaves_no_temporary_file() -> None:
    appender = log_with([(b"a", b"1")], [(b"a", b"2")], [(b"a", b"3")])
    appender.files.faults.append(Fault("open", "*identity*", ENOSPC))
    with pytest.raises(StorageError):
        compact(appender)
    names = appender.files.list_directory(appender.folder)
    assert not [name for name in names if name.endswith(".tmp")]


def test_retention_during_a_compaction_does_not_end_it() -> None:
    appender = log_with(*([(b"%d" % (n % 3), b"%d" % n)] for n in range(12)))
    log = appender.log
    plan = log.plan_compaction(Timeline(10_000), log.written_end_offset, all_in_sync=True)
    assert plan is not None
    compaction = log.compaction(plan, Timeline(10_000), 1000)
    log.delete_before(log.segments.all[1].base_offset)
    while not compaction.is_done:
        done = log.compact_some(compaction)
        if done is not None:
            assert log.replace_segments(done)


def test_old_records_go_by_age_although_compaction_joins_segments() -> None:
    config = replace(
        CONFIG, segment_bytes=100_000, segment_ms=1_000, retention_ms=10_000, dirty_ratio_min=0.5
    )
    appender = Appender(config=config)
    log = appender.log
    for number in range(200):
        now_ms = 1_000_000 + 2_000 * number
        key = b"%d" % min(number, 5)  # all but the last key are written once
        appender.append(keyed_batch([(key, b"v")], timestamp_ms=now_ms), now_ms=now_ms)
        log.flush()
        log.retain(Timeline(now_ms), log.written_end_offset)
        compact(appender, now_ms=now_ms)
    assert {row[1] for row in rows_of(log)} == {b"5"}
