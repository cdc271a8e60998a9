"""After a power loss every acknowledged batch is there, whichever unsynced pages survive."""

import errno
from random import Random

import pytest

from millstream_server.storage.model.config import FlushMode, LogConfig
from millstream_server.storage.model.errors import DirectoryOfflineError
from tests.fakes.killed_job import runs_to_its_end
from tests.fakes.memory_files import Fault
from tests.fakes.storage import Appender, make_batch
from tests.fakes.transactional_logs import committed_rows, marker, transactional

pytestmark = pytest.mark.slow

CONFIG = LogConfig(preallocate_bytes=0, segment_bytes=6000, index_interval_bytes=600)


def run_until_power_loss(seed: int) -> None:
    random = Random(seed)
    appender = Appender(config=CONFIG, recovery_point_bytes=random.choice((500, 8000, 10**9)))
    expected: list[bytes] = []
    for life in range(3):
        unacknowledged: list[bytes] = []
        for _ in range(random.randint(1, 40)):
            value = random.randbytes(random.choice((3, 300, 5000)))
            batch = make_batch((value,), producer_id=5)
            unacknowledged.append(batch.data[42:])
            appender.submit(batch, epoch=life + 1)
            if random.random() < 0.2:
                appender.writer.maintain(30_000 * len(unacknowledged))
            if random.random() < 0.5:
                appender.executor.run()
        acknowledged = appender.log.synced_end_offset - len(expected)
        survivors = expected + unacknowledged
        files = appender.files
        files.power_loss(random, keep=random.choice((0.0, 0.3, 0.7, 1.0)))
        appender = Appender(files, config=CONFIG)
        log = appender.log
        assert log.failure is None, (seed, log.failure)
        found = [data for _, data in appender.read_all()]
        assert len(found) >= len(expected) + acknowledged, seed
        assert found == survivors[: len(found)], seed
        assert log.end_offset == len(found)
        expected = found


@pytest.mark.sampled
@pytest.mark.parametrize("first_seed", range(0, 120, 20))
def test_fsync_mode_keeps_every_acknowledged_batch(first_seed: int) -> None:
    for seed in range(first_seed, first_seed + 20):
        run_until_power_loss(seed)


def test_power_loss_in_the_middle_of_a_job_keeps_what_was_acknowledged_before() -> None:
    """Try a power loss at every operation of a job that writes, rolls and advances the recovery
    point."""

    for operation in range(200):
        appender = Appender(config=CONFIG, recovery_point_bytes=1000)
        for _ in range(5):
            appender.append(make_batch((b"before" * 150,)))
        before = appender.read_all()
        files = appender.files
        for _ in range(3):
            appender.submit(make_batch((b"during" * 200,)))
        job, _ = appender.executor.jobs.popleft()
        finished = runs_to_its_end(files, operation, job)
        copy = files.copy()
        copy.power_loss(Random(operation), keep=0.5)
        again = Appender(copy, config=CONFIG)
        assert again.log.failure is None, operation
        assert again.read_all()[:5] == before
        if finished:
            break
    else:
        raise AssertionError("the job never came to its end")


def test_page_cache_mode_keeps_a_prefix() -> None:
    config = LogConfig(preallocate_bytes=0, segment_bytes=6000, flush_mode=FlushMode.PAGE_CACHE)
    for seed in range(60):
        random = Random(seed)
        appender = Appender(config=config)
        written: list[bytes] = []
        for number in range(30):
            batch = make_batch((random.randbytes(random.choice((3, 900))),))
            written.append(batch.data[42:])
            appender.append(batch)
            if number == 10:
                appender.log.flush()
        appender.files.power_loss(random, keep=0.5)
        again = Appender(appender.files, config=config)
        assert again.log.failure is None, (seed, again.log.failure)
        found = [data for _, data in again.read_all()]
        assert len(found) >= 11, seed
        assert found == written[: len(found)], seed


def new_log_before_a_roll() -> Appender:
    config = LogConfig(preallocate_bytes=0, segment_bytes=6000, flush_mode=FlushMode.PAGE_CACHE)
    appender = Appender(config=config, recovery_point_bytes=10**9)
    appender.submit(make_batch((b"a" * 5000,)))
    assert appender.log.written_end_offset == 1
    return appender


def test_a_failed_sync_before_the_first_roll_takes_the_directory_offline() -> None:
    appender = new_log_before_a_roll()
    appender.files.faults.append(Fault("sync_directory", error=errno.ENOSPC))
    appender.append(make_batch((b"b" * 5000,)))
    assert isinstance(appender.directory.health.failure, DirectoryOfflineError)


def test_the_event_loop_does_not_roll_a_new_log_during_its_first_sync(monkeypatch) -> None:
    appender = new_log_before_a_roll()
    files = appender.directory.files
    sync_directory, counts = files.sync_directory, []

    def append_meanwhile(path):
        if path == appender.folder and not counts:
            counts.append(appender.log.segment_count)
            appender.submit(make_batch((b"b" * 5000,)))
            counts.append(appender.log.segment_count)
        sync_directory(path)

    monkeypatch.setattr(files, "sync_directory", append_meanwhile)
    appender.writer.maintain(0)
    appender.writer.maintain(10**6)
    appender.executor.run()
    assert (counts, appender.log.segment_count) == ([1, 1], 2)


def test_a_roll_for_sealing_syncs_a_new_log_without_blocking_appends(monkeypatch) -> None:
    appender = new_log_before_a_roll()
    files, lock, was_locked = appender.directory.files, appender.log.writer._files.lock, []
    monkeypatch.setattr(files, "sync_directory", lambda _: was_locked.append(lock.locked()))
    appender.log.sealer.roll()
    assert (appender.log.segment_count, set(was_locked)) == (2, {False})


def test_a_new_log_that_has_rolled_without_a_sync_still_starts_at_its_first_offset() -> None:
    """A replica that started at its second segment would never fetch the earlier records."""
    appender = new_log_before_a_roll()
    appender.append(make_batch((b"b" * 5000,)))
    assert (appender.log.written_end_offset, appender.log.synced_end_offset) == (2, 0)
    for seed in range(60):
        files = appender.files.copy()
        files.power_loss(Random(seed), keep=0.6)
        log = Appender(files, config=appender.config).log
        assert (log.start_offset, log.failure) == (0, None), seed


def test_page_cache_mode_keeps_every_acknowledged_marker_and_its_records() -> None:
    config = LogConfig(preallocate_bytes=0, segment_bytes=3000, flush_mode=FlushMode.PAGE_CACHE)
    for seed in range(40):
        random = Random(seed)
        appender = Appender(config=config, recovery_point_bytes=random.choice((500, 10**9)))
        committed = []
        for number in range(1, random.randint(3, 12)):
            ended_at, record = appender.log.end_offset, (b"key", random.randbytes(400))
            commits = random.random() < 0.5
            appender.append(transactional([record], 7, epoch=number))
            appender.append(marker(7, number, committed=commits, epoch=number))
            committed += [(ended_at, *record)] * commits
        ended_at = appender.log.end_offset
        appender.append(transactional([(b"key", b"open")], 7, epoch=99))
        assert appender.log.synced_end_offset == ended_at
        appender.files.power_loss(random, keep=0.5)
        log = Appender(appender.files, config=config).log
        assert log.stable_offset(log.end_offset) == ended_at, seed
        assert committed_rows(log) == committed, seed


def test_a_clean_stop_survives_power_loss_and_needs_no_scan() -> None:
    appender = Appender(config=CONFIG)
    for _ in range(30):
        appender.append(make_batch((b"x" * 500,), producer_id=3))
    expected = appender.read_all()
    appender.directory.close()
    appender.files.power_loss()
    again = Appender(appender.files, config=CONFIG)
    assert again.directory.clean_shutdown
    assert again.directory.recovery.scanned_bytes == 0
    assert again.read_all() == expected
    assert again.log.producers == appender.log.producers
