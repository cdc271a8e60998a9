"""A log evicts archived segments, and keeps its start offset, leader epochs and producer state."""

import errno
from functools import partial

import pytest

from millstream_metadata.clock.timeline import Timeline
from millstream_server.storage.checkpoints import folder_checkpoints
from millstream_server.storage.model.config import LogConfig
from millstream_server.storage.model.epochs import EpochEnd
from millstream_server.storage.model.errors import (
    DiskFullError,
    LogDamagedError,
    NewerFormatError,
    OffsetOutOfRangeError,
)
from tests.fakes.memory_files import Fault
from tests.fakes.sealed_logs import UNMERGED, crashes_during, reopened, stray_files
from tests.fakes.sealing import seal
from tests.fakes.storage import TOPIC_ID, Appender, make_batch
from tests.fakes.transactional_logs import marker, transactional

pytestmark = pytest.mark.slow

EPOCHS = ((1, 0), (2, 10), (3, 20), (4, 30))


def log_of(segments=4):
    """Return a log whose sealed segment number N has ten records of leader epoch and producer N,
    appended at second N."""
    appender = Appender()
    for number in range(1, segments + 1):
        for sequence in (0, 5):
            batch = make_batch(
                [b"line"] * 5, producer_id=number, base_sequence=sequence, timestamp_ms=100 - number
            )
            appender.append(batch, epoch=number, now_ms=1000 * number)
        seal(appender.log, UNMERGED)
    appender.files.sync_directory(appender.folder)
    return appender


def offsets(log):
    assert log.failure is None
    return log.start_offset, log.local_start_offset, log.end_offset


def producer_ids(log):
    return [producer_id for producer_id, _ in log.producers]


def skip_to(leader, follower):
    part = leader.log.evicted_part()
    follower.log.skip_evicted(part, leader.log.producers_before(part.end_offset))


def test_an_eviction_removes_whole_segments_and_keeps_the_start_offset():
    appender = log_of()
    log, size = appender.log, appender.log.size_bytes
    remaining = log.retention.bytes_from(20, None)
    assert log.retention.evict_before(9) == 0
    assert log.retention.evict_before(10) + log.retention.evict_before(29) == size - remaining
    assert (offsets(log), log.size_bytes, log.evicted_newest_ms) == ((0, 20, 40), remaining, 99)
    with pytest.raises(OffsetOutOfRangeError):
        log.read(19, 1000, 40)
    assert stray_files(appender) == []


@pytest.mark.sampled
@pytest.mark.parametrize("end", [20, 40])
def test_a_crash_during_an_eviction_loses_no_state(end):
    appender = log_of()
    for disk in crashes_during(appender.files, partial(appender.log.retention.evict_before, end)):
        again = Appender(disk)
        log = again.log
        assert offsets(log) in ((0, 0, 40), (0, end, 40))
        assert (log.epochs.entries, producer_ids(log)) == (EPOCHS, [1, 2, 3, 4])
        assert again.directory.cut_logs == stray_files(again) == []
    assert (log.local_start_offset, log.evicted_newest_ms) == (end, 99)


def test_an_older_release_rejects_the_directory_after_the_first_eviction(monkeypatch):
    monkeypatch.setattr(folder_checkpoints, "FORMAT_VERSION", folder_checkpoints.SEALED_FORMAT)
    appender = reopened(log_of(1))
    appender.log.retention.evict_before(10)
    with pytest.raises(NewerFormatError):
        reopened(appender)


@pytest.mark.parametrize(
    ("limits", "archived_end", "local_start"),
    [
        ({}, 40, 0),
        ({"local_retention_ms": 2500}, 40, 20),
        ({"local_retention_ms": 0}, 15, 10),
        ({"local_retention_bytes": 1}, 40, 30),
        ({"local_retention_bytes": 0}, 40, 40),
        ({"local_retention_bytes": 0}, 0, 0),
    ],
)
def test_local_retention_evicts_only_archived_segments(limits, archived_end, local_start):
    log = log_of().log
    log.configure(LogConfig(**limits))
    assert log.retention.may_exceed_locally(Timeline(5000)) == bool(limits)
    log.retention.evict_before(
        log.retention.local_retention_end(Timeline(5000), archived_end, None)
    )
    assert offsets(log) == (0, local_start, 40)


def test_the_age_of_a_local_segment_does_not_delete_evicted_records():
    log = log_of().log
    log.retention.evict_before(10)
    log.configure(LogConfig(retention_ms=1))
    log.retain(Timeline(10**6), 40)
    assert offsets(log) == (0, 10, 40)


def test_the_start_offset_moves_through_both_tiers():
    appender = log_of()
    appender.log.retention.evict_before(20)
    for start in (3, 6, 9, 15):
        appender.log.delete_before(start)
    appender = reopened(appender)
    assert (offsets(appender.log), appender.log.epochs.entries[0]) == ((15, 20, 40), (2, 15))
    appender.log.truncate_to(25)
    assert producer_ids(appender.log) == [1, 2, 3]
    appender.log.delete_before(22)
    assert offsets(reopened(appender).log) == (22, 22, 25)


@pytest.mark.parametrize("end", [20, 40])
@pytest.mark.parametrize(
    "names",
    [
        ["log-points"],
        ["log-epochs"],
        ["evicted"],
        ["log-points", "log-epochs"],
        ["log-points", "evicted"],
    ],
    ids="+".join,
)
def test_corrupt_checkpoints_do_not_raise_the_start_offset(names, end):
    appender = log_of()
    appender.log.delete_before(3)
    appender.log.retention.evict_before(end)
    for name in names:
        folder = appender.folder if name == "evicted" else appender.path
        appender.files.damage(f"{folder}/{name}", b"rubbish")
    log = reopened(appender).log
    assert (offsets(log), log.epochs.entries) == ((3, end, 40), ((1, 3), *EPOCHS[1:]))


@pytest.mark.sampled
@pytest.mark.parametrize(("segments", "evicted"), [(0, 0), (2, 0), (2, 10), (2, 20)])
def test_a_crash_while_a_follower_skips_evicted_records_leaves_either_log(segments, evicted):
    leader, follower = log_of(), log_of(segments)
    leader.log.retention.evict_before(30)
    follower.log.retention.evict_before(evicted)
    before = offsets(follower.log)
    for disk in crashes_during(follower.files, partial(skip_to, leader, follower)):
        again = Appender(disk)
        log, count = again.log, again.log.end_offset // 10
        assert offsets(log) in (before, (0, 30, 30))
        assert log.epochs.entries[:count] == EPOCHS[:count]
        assert producer_ids(log) == [1, 2, 3][:count]
        assert stray_files(again) == []
    assert log.evicted_part() == follower.log.evicted_part() == leader.log.evicted_part()


@pytest.mark.parametrize("name", ["producers", "log-epochs", "identity", "evicted"])
def test_a_follower_with_a_full_disk_skips_evicted_records_later(name):
    leader, follower = log_of(), log_of(1)
    leader.log.retention.evict_before(30)
    follower.files.faults.append(Fault("write", f"*{name}*", error=errno.ENOSPC, times=1))
    with pytest.raises(DiskFullError):
        skip_to(leader, follower)
    assert (offsets(follower.log), follower.log.epochs.latest) == ((0, 0, 10), 1)
    skip_to(leader, follower)
    assert offsets(reopened(follower).log) == (0, 30, 30)


def test_a_follower_knows_the_start_of_a_transaction_that_is_aborted_after_the_evicted_records():
    leader, follower = Appender(), Appender()
    leader.append(make_batch(), transactional([(None, b"aborted")], 7))
    leader.log.sealer.roll()
    leader.append(abort := marker(7, 1, committed=False))
    leader.append(transactional([(None, b"kept")], 7, 1), marker(7, 2, committed=True))
    leader.log.retention.evict_before(2)
    skip_to(leader, follower)
    follower = reopened(follower)
    assert follower.log.stable_offset(2) == 1
    follower.append(abort)
    assert follower.log.stable_offset(3) == 3
    assert follower.log.aborted_between(0, 3) == leader.log.aborted_between(0, 3) == [(7, 1, 2)]


@pytest.mark.parametrize(
    ("offset", "result"), [(15, (0, 0, 0)), (20, (0, 20, 20)), (25, (0, 20, 25))]
)
def test_a_crash_during_a_truncation_near_the_evicted_records_leaves_a_prefix(offset, result):
    appender = log_of(3)
    appender.log.retention.evict_before(20)
    for disk in crashes_during(appender.files, partial(appender.log.truncate_to, offset)):
        log = Appender(disk).log
        assert offsets(log)[:2] in ((0, 20), result[:2])
        assert producer_ids(log) == [1, 2, 3][: (log.end_offset + 5) // 10]
    assert offsets(log) == offsets(appender.log) == result


@pytest.mark.parametrize("suffix", [".parquet", ""])
@pytest.mark.parametrize(
    ("evicted", "lost", "archived", "result"),
    [
        (0, 0, (2, 20), (0, 10, 40)),
        (10, 10, (2, 20), (0, 20, 40)),
        (10, 20, (4, 35), (0, 30, 40)),
        (10, 20, (3, 25), (0, 25, 25)),
        (10, 30, (2, 20), (0, 10, 30)),
        (10, 10, (1, 10), (0, 10, 10)),
        (10, 20, (9, 40), (0, 10, 20)),
    ],
)
def test_an_operator_s_truncation_keeps_all_archived_records(
    evicted, lost, archived, result, suffix
):
    appender = log_of()
    appender.log.retention.evict_before(evicted)
    for path in appender.log.segments.holding(lost).paths:
        if path.endswith(suffix) and appender.files.exists(path):
            appender.files.remove(path)
    appender = reopened(appender)
    assert isinstance(appender.log.failure, LogDamagedError)
    log, _ = appender.directory.truncate_corrupt_log(TOPIC_ID, 0, EpochEnd(*archived))
    assert offsets(log) == result
    assert producer_ids(log) == [1, 2, 3, 4][: (log.end_offset + 5) // 10]
    appender.append(epoch=10)
    assert offsets(reopened(appender).log) == (*result[:2], result[2] + 1)


def test_an_interrupted_truncation_of_a_corrupt_log_can_be_repeated():
    def truncate(appender):
        appender.directory.truncate_corrupt_log(TOPIC_ID, 0, EpochEnd(2, 20))

    appender = log_of(3)
    appender.files.remove(appender.log.segments.all[1].parquet_path)
    appender.files.sync_directory(appender.folder)
    appender = reopened(appender)
    for disk in crashes_during(appender.files, partial(truncate, appender)):
        again = Appender(disk)
        if again.log.failure:
            truncate(again)
        assert (offsets(again.log), producer_ids(again.log)) == ((0, 20, 30), [1, 2, 3])
