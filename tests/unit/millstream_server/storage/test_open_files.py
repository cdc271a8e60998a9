"""Thousands of logs need few descriptors, and no record is lost when files are closed."""

import errno
from random import Random

import pytest

from millstream_server.storage.model.config import FlushMode, LogConfig
from tests.fakes.memory_files import Fault, MemoryFiles
from tests.fakes.storage import TOPIC_ID, Appender, begin_epoch, make_batch

LOGS = 12
KEPT = 4


class CountingFiles(MemoryFiles):
    """Counts the open files, and opens at most ``most``."""

    def __init__(self) -> None:
        super().__init__()
        self.open_files = 0
        self.most = 1 << 30

    def open(self, path, *, create=False, read_only=False):  # type: ignore[no-untyped-def]
        if self.open_files >= self.most:
            raise OSError(errno.EMFILE, "too many open files", path)
        file = super().open(path, create=create, read_only=read_only)
        self.open_files += 1
        close = file.close

        def close_once() -> None:
            if not file._closed:
                self.open_files -= 1
            close()

        file.close = close_once
        return file


def append(appender: Appender, number: int, value: bytes) -> None:
    """Append one record and wait for its acknowledgement."""
    log = appender.directory.logs[TOPIC_ID, number]
    staged = log.stage([make_batch((value,))], 1, 1_000)
    errors: list[object] = []
    appender.writer.submit(log, staged, lambda _, error: errors.append(error))
    appender.executor.run()
    assert errors == [None]


def many_logs(files: CountingFiles, mode: FlushMode) -> Appender:
    config = LogConfig(preallocate_bytes=0, segment_bytes=1024, flush_mode=mode)
    appender = Appender(files, config, open_files_max=KEPT)
    for number in range(LOGS):
        log = appender.directory.create_log(TOPIC_ID, number, config)
        begin_epoch(appender.directory, log, 1)
    return appender


def ends(appender: Appender) -> list[int]:
    return [appender.directory.logs[TOPIC_ID, number].end_offset for number in range(LOGS)]


def test_idle_logs_are_closed_and_opened_on_demand() -> None:
    files, chance = CountingFiles(), Random(1)
    appender = many_logs(files, FlushMode.FSYNC)
    written: dict[int, list[bytes]] = {number: [] for number in range(LOGS)}
    for turn in range(300):
        number = chance.randrange(LOGS)
        written[number].append(b"%d" % turn)
        append(appender, number, written[number][-1])
        log = appender.directory.logs[TOPIC_ID, number]
        if turn % 50 == 49:
            log.truncate_to(log.end_offset - 1)
            written[number].pop()
        assert files.open_files <= KEPT
    files.power_loss()  # acknowledged records were synced, whichever descriptor wrote them
    again = Appender(files, appender.config, open_files_max=KEPT)
    for number, values in written.items():
        log = again.directory.logs[TOPIC_ID, number]
        assert log.end_offset == len(values)
        for offset, value in enumerate(values):
            assert value in log.read(offset, 1, log.end_offset)
    assert again.directory.recovery.logs_done == LOGS
    assert files.open_files <= 2 * KEPT  # includes the files of the previous process


def test_a_file_with_unsynced_bytes_stays_open() -> None:
    files = CountingFiles()
    appender = many_logs(files, FlushMode.PAGE_CACHE)
    for number in range(LOGS):
        append(appender, number, b"value")
    assert files.open_files == LOGS
    for log in appender.directory.logs.values():
        log.flush()
    append(appender, 0, b"value")
    appender.directory.create_log(TOPIC_ID, LOGS, appender.config)
    assert files.open_files <= KEPT


@pytest.mark.parametrize("mode", list(FlushMode))
def test_when_descriptors_run_out_idle_logs_are_closed(mode: FlushMode) -> None:
    files = CountingFiles()
    appender = many_logs(files, mode)
    append(appender, 0, b"value")
    appender.directory.logs[TOPIC_ID, 0].flush()
    files.most = files.open_files  # as if connections used all other descriptors
    for number in range(LOGS):
        append(appender, number, b"value")
        appender.directory.logs[TOPIC_ID, number].flush()
    append(appender, 0, b"value")
    appender.directory.logs[TOPIC_ID, 0].flush()
    files.faults.append(Fault("sync_directory", error=errno.EMFILE, times=1))
    made = appender.directory.create_log(TOPIC_ID, LOGS, appender.config)
    begin_epoch(appender.directory, made, 1)
    assert appender.directory.offline_reason is None
    assert ends(appender) == [3, *[1] * (LOGS - 1)]


def test_syncs_go_on_while_connections_hold_all_other_descriptors() -> None:
    files = CountingFiles()
    appender = Appender(files, LogConfig(preallocate_bytes=0), reserved_descriptors=3)
    begin_epoch(appender.directory, appender.log, 1)
    staged = appender.log.stage([make_batch()], 1, 1_000)
    appender.log.writer.write([staged])
    appender.log.in_flight -= 1
    files.most = files.open_files
    appender.log.writer.sync()  # syncing a new file also opens its folder
    assert appender.log.synced_end_offset == 1
    assert files.open_files == files.most
    appender.directory.close()
    assert files.open_files == 0
