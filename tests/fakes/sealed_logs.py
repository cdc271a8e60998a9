"""Small logs with sealed segments, and what their folders contain."""

from collections.abc import Callable, Iterator
from random import Random

import pyarrow as pa
import pyarrow.parquet as pq

from millstream_server.storage.model.seal_plan import SealPolicy
from tests.fakes.compacting import keyed_batch
from tests.fakes.memory_files import MemoryFiles
from tests.fakes.sealing import seal
from tests.fakes.storage import Appender

UNMERGED = SealPolicy(file_bytes=1, quiet_ms=0)
CHANGES = {"write", "truncate", "sync", "rename", "remove", "sync_directory"}


def append_lines(appender: Appender, batches: int) -> None:
    """Append batches of two records each."""
    for _ in range(batches):
        offsets = range(appender.log.end_offset, appender.log.end_offset + 2)
        records = [(b"key %d" % (at % 3), b"level=info msg=line-%04d" % at) for at in offsets]
        appender.append(keyed_batch(records))


def sealed_log(segments: int, policy: SealPolicy = UNMERGED) -> Appender:
    """Return a log whose rolled segments have ten records each."""
    appender = Appender()
    for _ in range(segments):
        append_lines(appender, 5)
        seal(appender.log, policy)
    appender.files.sync_directory(appender.folder)
    return appender


def reopened(appender: Appender) -> Appender:
    """Return the log as the next process finds it after ``kill -9``."""
    return Appender(appender.files, appender.config)


def parquet_offsets(appender: Appender) -> list[int]:
    """Return the offsets of the rows that another program finds in the Parquet files."""
    files = appender.files
    contents = [files.content(path) for path in files.paths() if path.endswith(".parquet")]
    tables = [pq.ParquetFile(pa.BufferReader(content)).read(["offset"]) for content in contents]
    return [offset for table in tables for offset in table["offset"].to_pylist()]


def stray_files(appender: Appender) -> list[str]:
    """Empty the trash, and return the files with records or a search index that no segment owns."""
    while appender.directory.trash.free_some():
        pass
    used = {path for segment in appender.log.segments.all for path in segment.paths}
    suffixes = ".log", ".outline", ".parquet", ".search", ".tmp", ".deleted"
    names = appender.files.list_directory(appender.folder)
    return [
        name
        for name in names
        if name.endswith(suffixes) and f"{appender.folder}/{name}" not in used
    ]


def crashes_during(files: MemoryFiles, job: Callable[[], object]) -> Iterator[MemoryFiles]:
    """Yield the disks that a kill or a power failure may leave, before each change that a job
    makes and after the last."""
    moments: list[MemoryFiles] = []
    files.before = lambda operation: moments.append(files.copy()) if operation in CHANGES else None
    job()
    files.before = None
    random = Random(1)
    for moment in [*moments, files.copy()]:
        for keep in (0.0, 0.5, 0.5):
            disk = moment.copy()
            disk.power_loss(random, keep)
            yield disk
        yield moment
