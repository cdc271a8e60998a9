"""A log of numbered lines, for tests that look for deleted records in the files."""

import re
from contextlib import closing

from millstream_metadata.clock.timeline import Timeline
from millstream_server.storage.model.appends import IncomingBatch
from tests.fakes.compacting import rows_of
from tests.fakes.memory_files import MemoryFiles
from tests.fakes.storage import Appender, make_batch

LINES = 100
_NUMBER = re.compile(rb"line (\d+);")


def batch_of_lines(first: int) -> IncomingBatch:
    """Ten lines of 200 bytes from an idempotent producer."""
    lines = [(b"line %d;" % number).ljust(200) for number in range(first, first + 10)]
    return make_batch(lines, producer_id=7, base_sequence=first)


def with_lines() -> Appender:
    """A log whose active segment has all the lines."""
    appender = Appender(MemoryFiles())
    for first in range(0, LINES, 10):
        appender.append(batch_of_lines(first))
    return appender


def leave_free(appender: Appender, free_bytes: int) -> None:
    """Shrink the disk."""
    appender.files.capacity_bytes = appender.files.used_bytes() + free_bytes


def retain(appender: Appender, end_offset: int | None = None, now_ms: int = 2000) -> None:
    """Apply retention as the broker does, and empty the trash."""
    log = appender.log
    while log.retain(Timeline(now_ms), end_offset or log.end_offset) or log.is_trimming:
        pass
    while appender.directory.trash.free_some():
        pass


def readable_lines(appender: Appender) -> list[int]:
    """The numbers of the lines that a consumer reads."""
    return [int(_NUMBER.match(value)[1]) for _, _, value in rows_of(appender.log)]


def stored_lines(files: MemoryFiles) -> list[int]:
    """The numbers of the lines in all files, sorted and with duplicates."""
    numbers = []
    for path in files.paths():
        with closing(files.open(path, read_only=True)) as file:
            numbers += map(int, _NUMBER.findall(file.read(0, file.size())))
    return sorted(numbers)
