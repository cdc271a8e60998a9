"""Group commit: order, limits and callbacks."""

import pytest
from msgspec.structs import replace

from millstream_server.storage.log import log_writer
from millstream_server.storage.log.log import Log
from millstream_server.storage.model.config import FlushMode, LogConfig
from millstream_server.storage.model.errors import StorageError, WriterOverloadedError
from millstream_server.storage.model.log_key import LogKey
from tests.fakes.storage import Appender, begin_epoch, make_batch


def syncs(appender: Appender) -> int:
    return sum(name == "sync" and path.endswith(".log") for name, path in appender.files.operations)


def test_all_waiting_appends_are_one_write_and_one_sync() -> None:
    appender = Appender()
    appender.append(make_batch())
    appender.submit(make_batch())  # runs at once
    for _ in range(50):
        appender.submit(make_batch())  # wait for it
    appender.files.operations.clear()
    appender.executor.step()
    assert (len(appender.acknowledged), syncs(appender)) == (2, 1)
    appender.executor.step()
    assert (len(appender.acknowledged), syncs(appender)) == (52, 2)
    writes = [path for name, path in appender.files.operations if name == "write"]
    assert len([path for path in writes if path.endswith(".log")]) == 2
    assert appender.acknowledged == [(n, n + 1) for n in range(52)]


def test_an_append_that_another_log_has_staged_is_rejected() -> None:
    appender = Appender()
    appender.append(make_batch())
    staged = appender.log.stage([make_batch()], 1, 0)
    foreign = replace(staged, key=LogKey(bytes(16), 99))
    with pytest.raises(ValueError, match="staged by another log"):
        appender.writer.submit(appender.log, foreign, lambda *_: None)


def page_cache_appender(**config) -> Appender:
    appender = Appender(
        config=LogConfig(preallocate_bytes=0, flush_mode=FlushMode.PAGE_CACHE, **config)
    )
    appender.append(make_batch())
    appender.files.operations.clear()
    return appender


def test_the_page_cache_appends_of_an_iteration_are_one_write_without_the_thread() -> None:
    appender = page_cache_appender()
    for _ in range(50):
        appender.stage()
    assert len(appender.acknowledged) == 1
    appender.executor.end_iteration()
    assert appender.acknowledged == [(n, n + 1) for n in range(51)]
    assert [name for name, path in appender.files.operations if path.endswith(".log")] == ["write"]
    assert not appender.executor.jobs


def test_a_job_sees_the_page_cache_appends_that_were_submitted_before_it() -> None:
    appender, seen = page_cache_appender(), []
    log = appender.log
    appender.stage()
    appender.writer.run(log, lambda: log.written_end_offset, lambda end, _: seen.append(end))
    appender.executor.run()
    assert seen == [2]


def test_a_page_cache_append_waits_for_earlier_appends_on_the_thread() -> None:
    appender = page_cache_appender()
    appender.stage()
    appender.writer.run(appender.log, appender.log.flush, lambda *_: None)
    appender.submit()
    assert appender.log.written_end_offset == 1
    idle = []
    appender.writer.when_idle(lambda: idle.append(len(appender.acknowledged)))
    appender.executor.run()
    assert appender.acknowledged == [(0, 1), (1, 2), (2, 3)]
    assert idle == [3]


def test_an_append_that_needs_a_sync_takes_earlier_page_cache_appends_along() -> None:
    appender = page_cache_appender(flush_messages=3)
    for _ in range(3):
        appender.stage()
    appender.executor.run()
    assert appender.acknowledged == [(n, n + 1) for n in range(4)]
    assert appender.log.synced_end_offset == 4


def test_a_callback_that_fails_does_not_stall_the_appends_of_other_logs() -> None:
    appender = page_cache_appender()
    other = appender.directory.create_log(bytes(16), 0, appender.config)
    begin_epoch(appender.directory, other, 1)
    appender.writer.submit(other, other.stage([make_batch()], 1, 0), lambda *_: int("a bug"))
    appender.stage()
    with pytest.raises(ValueError, match="a bug"):
        appender.executor.run()
    appender.executor.run()
    assert appender.acknowledged == [(0, 1), (1, 2)]


def test_nothing_is_acknowledged_before_its_sync() -> None:
    appender = Appender()
    appender.submit(make_batch())
    assert appender.acknowledged == []
    assert appender.log.synced_end_offset == 0
    job, done = appender.executor.jobs.popleft()
    job()
    assert appender.acknowledged == []
    done(None, None)
    assert appender.acknowledged == [(0, 1)]


def test_several_logs_share_a_job() -> None:
    appender = Appender()
    config = LogConfig(preallocate_bytes=0)
    logs = [appender.directory.create_log(bytes([n]) * 16, n, config) for n in range(3)]
    ends: list[tuple[int, int]] = []
    for log in logs:
        begin_epoch(appender.directory, log, 1)
    appender.submit(make_batch())
    for number, log in enumerate(logs):
        staged = log.stage([make_batch()], 1, 0)

        def done(end: int, error: StorageError | None, number: int = number) -> None:
            assert error is None
            ends.append((number, end))

        appender.writer.submit(log, staged, done)
    appender.executor.step()
    appender.executor.step()
    assert ends == [(0, 1), (1, 1), (2, 1)]


def test_waiting_bytes_are_bounded() -> None:
    appender = Appender(waiting_bytes_max=300)
    size = 150
    appender.writer.admit(10_000)  # one append is always let through
    appender.submit(make_batch())
    appender.submit(make_batch())
    with pytest.raises(WriterOverloadedError):
        appender.writer.admit(size)
    appender.executor.run()
    assert appender.writer.waiting_bytes == 0
    appender.writer.admit(size)


def test_work_runs_between_what_was_submitted_before_and_after() -> None:
    appender = Appender()
    appender.submit(make_batch())
    seen: list[int] = []
    appender.submit(make_batch())
    appender.writer.run(
        appender.log, lambda: appender.log.written_end_offset, lambda end, _: seen.append(end or 0)
    )
    appender.submit(make_batch())
    appender.executor.run()
    assert seen == [2]
    assert len(appender.acknowledged) == 3


def test_idle_callbacks_run_when_nothing_is_waiting() -> None:
    appender = Appender()
    calls: list[int] = []
    appender.writer.when_idle(lambda: calls.append(0))
    assert calls == [0]
    appender.submit(make_batch())
    appender.submit(make_batch())
    appender.writer.when_idle(lambda: calls.append(len(appender.acknowledged)))
    appender.executor.step()
    assert calls == [0]
    appender.executor.step()
    assert calls == [0, 2]


def test_a_callback_may_append_again() -> None:
    appender = Appender()
    appender.append(make_batch())
    count = 0

    def again(_: int, error: StorageError | None) -> None:
        nonlocal count
        assert error is None
        count += 1
        if count < 5:
            log = appender.log
            appender.writer.submit(log, log.stage([make_batch()], 1, 0), again)

    again(0, None)
    appender.executor.run()
    assert count == 5
    assert appender.log.synced_end_offset == 5


def test_recovery_points_move_with_bytes_and_with_time() -> None:
    appender = Appender(recovery_point_bytes=1000)
    for _ in range(3):
        appender.append(make_batch((b"x" * 300,)))
    assert appender.log.recovery_point == 3
    appender.append(make_batch())
    appender.writer.maintain(0)
    appender.writer.maintain(29_999)
    assert appender.log.recovery_point == 3
    appender.writer.maintain(30_000)
    appender.executor.run()
    assert appender.log.recovery_point == 4
    again = Appender(appender.files)
    assert again.directory.recovery.scanned_bytes == 0


def test_logs_that_are_half_due_advance_their_recovery_points_together(monkeypatch) -> None:
    appender = Appender()
    logs = [appender.directory.create_log(bytes(16), at, appender.config) for at in range(3)]
    for log, now_ms in zip(logs, (0, 15_000, 15_001), strict=True):
        monkeypatch.setattr(Appender, "log", log)
        appender.append()
        appender.writer.maintain(now_ms)
    appender.writer.maintain(30_000)
    appender.executor.run()
    assert [log.recovery_point for log in logs] == [1, 1, 0]


def append_and_wait(appender: Appender, count: int) -> list[str]:
    """Append batches of one producer, let the recovery point pass them, and return the names of
    the snapshots and indexes."""
    for _ in range(count):
        sequence = appender.log.end_offset
        appender.append(make_batch((b"x" * 5000,), producer_id=7, base_sequence=sequence))
    appender.writer.maintain(0)
    appender.writer.maintain(30_000)
    appender.executor.run()
    assert appender.log.recovery_point == appender.log.end_offset
    names = appender.files.list_directory(appender.folder)
    return [name.lstrip("0") for name in names if not name.endswith(".log")]


def test_a_quiet_log_writes_its_snapshot_and_indexes_only_after_many_batches(monkeypatch) -> None:
    monkeypatch.setattr(log_writer, "_REPLAYED_BATCHES_MAX", 5)
    appender = Appender()
    assert append_and_wait(appender, 2) == append_and_wait(appender, 2) == []
    written = [".index", ".timeindex", "5.producers"]
    assert append_and_wait(appender, 1) == append_and_wait(appender, 4) == written


def test_recovery_rebuilds_the_producer_state_below_a_recovery_point_without_a_snapshot() -> None:
    appender = Appender()
    assert append_and_wait(appender, 3) == []
    appender.files.power_loss()
    again = Appender(appender.files)
    assert again.directory.recovery.scanned_bytes == 0
    assert again.read_all() == appender.read_all()
    assert again.log.producers == appender.log.producers


@pytest.mark.parametrize("job", [Log.flush, lambda log: log.sealer.roll()], ids=["flush", "roll"])
def test_a_flush_or_a_roll_writes_the_snapshot_that_a_quiet_log_has_left_out(job) -> None:
    appender = Appender()
    assert append_and_wait(appender, 3) == []
    job(appender.log)
    assert "3.producers" in append_and_wait(appender, 0)


def test_flush_times_are_reported() -> None:
    appender = Appender()
    ticks = iter(range(100))
    appender.writer._timer = lambda: float(next(ticks))
    seen: list[float] = []
    appender.writer._observe_flush = seen.append
    appender.append(make_batch())
    assert seen == [1.0]


def test_listeners_are_called_after_a_write_and_before_its_sync() -> None:
    appender = Appender()
    calls: list[tuple[int, int]] = []
    appender.writer.listen(
        appender.log, lambda end: calls.append((end, appender.log.synced_end_offset))
    )
    appender.append(make_batch([b"a", b"b"]))
    appender.append(make_batch())
    assert calls == [(2, 0), (3, 2)]
    appender.writer.listen(appender.log, None)
    appender.append(make_batch())
    assert len(calls) == 2


def test_listeners_are_not_called_for_a_failed_write() -> None:
    appender = Appender()
    calls: list[int] = []
    appender.append(make_batch())
    appender.writer.listen(appender.log, calls.append)
    appender.files.capacity_bytes = 0
    appender.append(make_batch())
    assert appender.errors
    assert calls == []


def test_a_hanging_operation_is_reported_until_it_ends() -> None:
    appender = Appender()
    health = appender.directory.health
    assert health.stuck_ms() == 0
    appender.submit(make_batch())
    appender.clock.advance(2_000)  # the executor's thread is blocked by the disk
    assert health.stuck_ms() == 2_000
    appender.submit(make_batch())
    assert health.stuck_ms() == 2_000
    appender.executor.step()
    assert health.stuck_ms() == 0  # the next job has just begun
    appender.clock.advance(5)
    assert health.stuck_ms() == 5
    appender.executor.run()
    appender.clock.advance(60_000)
    assert health.stuck_ms() == 0


def test_a_long_job_of_short_operations_does_not_count_as_stuck() -> None:
    appender = Appender()
    seen: list[int] = []

    def slow() -> None:
        seen.append(appender.directory.health.stuck_ms())
        appender.clock.advance(1_000)

    appender.submit(make_batch())
    for _ in range(5):
        appender.writer.run(appender.log, slow, lambda _, error: None)
    appender.executor.run()
    assert seen == [0] * 5


def test_a_finished_job_is_not_stuck_while_the_event_loop_is_busy() -> None:
    appender = Appender()
    appender.submit(make_batch())
    job, _ = appender.executor.jobs.popleft()
    job()  # the event loop has not handled the result
    appender.clock.advance(5_000)
    assert appender.directory.health.stuck_ms() == 0
