"""Reads a sealed segment by offset, without ever waiting for a worker.

A read returns cached batches, or those that the outline holds verbatim. If it meets a placeholder,
it raises ``UnfilledError``. The caller then has a worker run the error's job, and reads again::

    try:
        return log.read(…)
    except UnfilledError as error:
        result = await workers.run(error.fill.job)
        accept_fill(log, error.fill, result)
"""

from collections.abc import Iterator

from msgspec import Struct

from millstream.record import BatchHeader, CorruptBatchError, verify_batch
from millstream_server.runtime.system.interfaces import File
from millstream_server.storage.log.log_files import LogFiles
from millstream_server.storage.model.errors import StorageError
from millstream_server.storage.sealed.jobs import FillJob
from millstream_server.storage.sealed.placeholders import is_placeholder, read_placeholder
from millstream_server.storage.segment.scan import CorruptSegmentError, walk_headers
from millstream_server.storage.segment.sealed_segment import SealedSegment

# Limits the duration of a job if batches are tiny, as those of small transactions are.
_JOB_BATCHES_MAX = 1024


class Fill(Struct, frozen=True):
    """A job that a read waits for, and the state of the log when the read began."""

    job: FillJob
    segment: SealedSegment
    generation: int


class UnfilledError(StorageError):
    """A worker must rebuild batches before the read can succeed."""

    def __init__(self, fill: Fill) -> None:
        super().__init__("the records are sealed, and have not been rebuilt yet")
        self.fill = fill


def read_sealed(
    files: LogFiles, segment: SealedSegment, offset: int, bytes_max: int, end_offset: int
) -> bytes:
    """Read frames within the limits of ``Log.read``, which apply to the rebuilt batches. Raises
    UnfilledError, CorruptSegmentError and OSError."""
    generation, spans, path = files.generation, files.directory.filled, segment.parquet_path
    if (span := spans.find(path, offset)) is not None:
        # The segment may have been truncated since the span was filled.
        return span.read(offset, bytes_max, min(end_offset, segment.tail.next_offset))
    start = segment.position_of(offset)
    with segment.store.reading() as file:
        frames: list[bytes] = []
        bytes_left = bytes_max
        for header, frame, size in _outline_frames(file, start, segment.size):
            if is_placeholder(header) and not frames:
                wanted = max(bytes_max, spans.read_ahead_bytes(path, offset))
                job = FillJob(path, _frames_to_fill(file, start, segment.size, wanted, end_offset))
                raise UnfilledError(Fill(job, segment, generation))
            is_full = bool(frames) and size > bytes_left
            if is_full or is_placeholder(header) or header.next_offset > end_offset:
                break
            frames.append(frame)
            bytes_left -= size
    return b"".join(frames)


def _frames_to_fill(file: File, start: int, end: int, wanted_bytes: int, end_offset: int) -> bytes:
    frames = []
    for header, frame, size in _outline_frames(file, start, end):
        frames.append(frame)
        wanted_bytes -= size
        if wanted_bytes <= 0 or header.next_offset >= end_offset or len(frames) == _JOB_BATCHES_MAX:
            break
    return b"".join(frames)


def _outline_frames(file: File, start: int, end: int) -> Iterator[tuple[BatchHeader, bytes, int]]:
    """Yield the verified frames of an outline, each with its size after filling."""
    for header, position, frame_end in walk_headers(file, start, end):
        frame = file.read(position, frame_end - position)
        batch, size = memoryview(frame)[-header.size :], len(frame)
        try:
            verify_batch(batch, header)
            if is_placeholder(header):
                size = read_placeholder(batch, header).size_bytes
        except CorruptBatchError as error:
            raise CorruptSegmentError(position, str(error)) from None
        yield header, frame, size
