"""Reader threads run concurrently with the writer, on a real disk."""

import asyncio
from functools import partial
from pathlib import Path
from random import Random

import pytest

from millstream.record import iterate_frames, parse_header, verify_batch
from millstream_metadata.clock.timeline import Timeline
from millstream_server.runtime.system.production import (
    SystemClock,
    SystemFiles,
    ThreadExecutor,
    ThreadTeam,
)
from millstream_server.runtime.system.soon import Soon
from millstream_server.storage.directory import LogDirectory
from millstream_server.storage.log.log import Log
from millstream_server.storage.model.config import DirectoryConfig, FlushMode, LogConfig
from millstream_server.storage.model.errors import OffsetOutOfRangeError, StorageError
from millstream_server.storage.writer import DirectoryWriter
from tests.fakes.storage import TOPIC_ID, begin_epoch, make_batch

APPENDS = 600


def read_until_the_end(log: Log, seed: int) -> int:
    """Read at random offsets and near the end until the log is complete. Returns the number of
    verified batches."""
    random = Random(seed)
    verified = 0
    while True:
        end = log.written_end_offset
        offset = random.randint(log.start_offset, end) if random.random() < 0.5 else max(0, end - 3)
        try:
            data = log.read(offset, 3000, end)
        except OffsetOutOfRangeError:
            assert offset < log.start_offset
            continue
        expected = None
        for frame in iterate_frames(data):
            batch = data[frame.batch_start : frame.end]
            header = parse_header(batch)
            verify_batch(batch, header)
            assert header.next_offset <= end
            assert header.base_offset == expected or (
                expected is None and header.base_offset <= offset < header.next_offset
            )
            expected = header.next_offset
            verified += 1
        if end == APPENDS:
            return verified


@pytest.mark.slow
@pytest.mark.parametrize("mode", list(FlushMode))
async def test_reads_are_correct_during_appends_rolls_and_retention(
    tmp_path: Path, mode: FlushMode
) -> None:
    loop = asyncio.get_running_loop()
    executor = ThreadExecutor("log-directory", loop)
    directory = LogDirectory(
        str(tmp_path / "log"), SystemFiles(), SystemClock(), DirectoryConfig("cluster", 1),
        random=Random(1),
    )  # fmt: skip
    directory.open()
    config = LogConfig(
        segment_bytes=10_000, retention_bytes=40_000, index_interval_bytes=500, flush_mode=mode,
        preallocate_bytes=4096,
    )  # fmt: skip
    log = directory.create_log(TOPIC_ID, 0, config)
    begin_epoch(directory, log, 1)
    writer = DirectoryWriter(directory, executor, Soon().add)
    readers = [asyncio.create_task(asyncio.to_thread(read_until_the_end, log, n)) for n in range(2)]
    failures: list[object] = []

    def done(_: object, error: StorageError | None) -> None:
        failures.extend([error] if error else [])

    for number in range(APPENDS):
        staged = log.stage([make_batch((b"%d" % number * 20,))], 1, number)
        writer.submit(log, staged, done)
        if number % 50 == 0:
            writer.run(log, lambda: log.retain(Timeline(0), log.written_end_offset), done)
            writer.run(log, log.flush, done)
        await asyncio.sleep(0)
    idle = loop.create_future()
    writer.when_idle(lambda: idle.set_result(None))
    await idle
    assert min(await asyncio.gather(*readers)) > 0
    assert failures == []
    assert log.start_offset > 0
    directory.close()
    executor.close()


async def test_many_logs_are_synced_and_recovered_at_once(tmp_path: Path) -> None:
    def directory() -> LogDirectory:
        return LogDirectory(
            str(tmp_path / "log"), SystemFiles(), SystemClock(), DirectoryConfig("cluster", 1),
            random=Random(1), run_all=team,
        )  # fmt: skip

    team = ThreadTeam("log-sync", 4)
    first = directory()
    first.open()
    executor = ThreadExecutor("log-directory", asyncio.get_running_loop())
    writer = DirectoryWriter(first, executor, Soon().add)
    errors: list[object] = []
    for number in range(40):
        log = first.create_log(TOPIC_ID, number, LogConfig())
        begin_epoch(first, log, 1)
        staged = log.stage([make_batch((b"value",))], 1, number)
        writer.submit(log, staged, lambda _, error: errors.append(error))
    while len(errors) < 40:  # noqa: ASYNC110
        await asyncio.sleep(0.01)
    await asyncio.to_thread(executor.close)
    assert errors == [None] * 40
    for scanned in (True, False):  # after a kill, after a clean stop
        again = directory()
        again.open()
        assert [log.end_offset for log in again.all_logs()] == [1] * 40
        assert (again.recovery.logs_done, bool(again.recovery.scanned_bytes)) == (40, scanned)
        assert again.cut_logs == []
        again.record_node_epoch(1)
        again.close()
    team.close()


def test_a_team_finishes_all_jobs_before_it_raises() -> None:
    team, done = ThreadTeam("test", 3), []

    def job(number: int) -> None:
        if number == 0:
            raise OSError("the first one failed")
        done.append(number)

    with pytest.raises(OSError, match="first one"):
        team([partial(job, number) for number in range(20)])
    assert sorted(done) == list(range(1, 20))
    team.close()
