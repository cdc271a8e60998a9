"""Finds the offsets of a run (a sequence of framed batches) without parsing the batches.

This reads only the lengths of the frames and a few fields at fixed positions (see
``millstream.record.batch``).
"""

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import NoReturn

from msgspec.structs import replace

from millstream.record import BatchHeader, iterate_frames, parse_header
from millstream.record.batch import (
    ATTRIBUTE_CONTROL,
    ATTRIBUTE_KAFKA,
    frame_prefix,
)
from millstream.shared.varints import decode_varint
from millstream_metadata.topics.topic_config import TopicSettings
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.storage.batches.compacted_batches import from_offset, is_joined
from millstream_server.storage.batches.payloads import record_offsets
from millstream_server.storage.batches.timestamp_types import RETYPED
from millstream_server.storage.log.log import Log
from millstream_server.storage.model.errors import OffsetOutOfRangeError
from millstream_server.storage.model.markers import MARKER_ATTRIBUTES
from millstream_server.storage.model.run import BatchRun

# The most bytes whose checksums one read verifies on the event loop. That takes a few milliseconds.
VERIFIED_BYTES = 32 * 1024
_BASE_OFFSET = slice(15, 23)
_LOW_ATTRIBUTES = 43
_LAST_OFFSET_DELTA = slice(48, 52)
_RECORD_COUNT = slice(53, 57)
_BASE_SEQUENCE = slice(90, 94)


def has_append_time(run: BatchRun, settings: TopicSettings) -> bool:
    """True if the timestamp of the run's records is the append time of their batch."""
    return run.is_retyped != settings.original_log_append_time


def read_run(log: Log, offset: int, bytes_max: int, end_offset: int, *, verified: bool) -> BatchRun:
    """Return the run at ``offset``, from memory or else with ``Log.read``."""
    return log.read_recent(offset, bytes_max, end_offset) or measure(
        log.read(offset, bytes_max, end_offset, verified=verified), offset
    )


def raise_corruption(log: Log, run: BatchRun) -> NoReturn:
    """Reread the run with verification, so that the log detects the corruption itself and goes
    offline, as it does after any other read."""
    with suppress(OffsetOutOfRangeError):  # The records are archived, or have been deleted.
        log.read(run.read_offset, len(run.data), log.written_end_offset, verified=True)
    raise ServiceError(
        Reason.STORAGE_ERROR,
        f"the data read at offset {run.read_offset} is corrupt",
        indeterminate=False,
    )


def measure(data: bytes, offset: int) -> BatchRun:
    """Return ``data`` as a run with its offsets. An empty run is placed at ``offset``."""
    if not data:
        return BatchRun(data, offset, offset)
    position = 0
    size = len(data)
    first = None
    attributes = 0
    while True:
        length, start = decode_varint(data, position + 1, size)
        if first is None:
            first = _field(data, start, _BASE_OFFSET)
        attributes |= data[start + _LOW_ATTRIBUTES]
        position = start + length
        if position >= size:
            break
    base = _field(data, start, _BASE_OFFSET)
    next_offset = base + _field(data, start, _LAST_OFFSET_DELTA) + 1
    return BatchRun(data, first, next_offset, bool(attributes & ATTRIBUTE_KAFKA), offset)


def of_one_timestamp_type(run: BatchRun) -> BatchRun:
    """The run up to the first batch whose timestamp type differs from that of its first batch."""
    is_retyped = None
    for start, batch_start in _frames(run.data):
        marked = _field(run.data, batch_start, _BASE_SEQUENCE) >= RETYPED
        if is_retyped is None:
            is_retyped = marked
        elif marked != is_retyped:
            run = measure(run.data[:start], run.read_offset)
            break
    return replace(run, is_retyped=bool(is_retyped))


def has_records(run: BatchRun) -> bool:
    """True if the run has a record in Kafka's format. There, a transaction marker is a record, but
    other control batches and batches that have been emptied have none."""
    data = run.data
    for _, start in _frames(data):
        kind = data[start + _LOW_ATTRIBUTES] & MARKER_ATTRIBUTES
        if kind == MARKER_ATTRIBUTES:
            return True
        if kind != ATTRIBUTE_CONTROL and _field(data, start, _RECORD_COUNT):
            return True
    return False


def first_append_ms(run: BatchRun, start_offset: int) -> int | None:
    """Return the append time of a verified run's first record from an offset on."""
    for header, offsets in _record_offsets(run):
        if offsets and offsets[-1] >= start_offset:
            return header.append_timestamp_ms
    return None


def record_ranges(run: BatchRun, start_offset: int, end_offset: int) -> Iterator[Sequence[int]]:
    """Yield the offsets of the records in each batch of a verified run, within the given range."""
    for _, offsets in _record_offsets(run):
        yield offsets[bisect_left(offsets, start_offset) : bisect_left(offsets, end_offset)]


def _record_offsets(run: BatchRun) -> Iterator[tuple[BatchHeader, Sequence[int]]]:
    for _, start, end in iterate_frames(run.data):
        batch = run.data[start:end]
        header = parse_header(batch)
        yield header, record_offsets(batch, header)


def _frames(data: bytes) -> Iterator[tuple[int, int]]:
    """The position of each frame, and of the batch in it."""
    position = 0
    while position < len(data):
        length, start = decode_varint(data, position + 1, len(data))
        yield position, start
        position = start + length


def from_within(run: BatchRun, offset: int) -> BatchRun:
    """If compaction or sealing merged the run's first batch from several, return the run from
    ``offset``, where one of them began. Otherwise return the run unchanged."""
    frame = next(iterate_frames(run.data))
    batch = run.data[frame.batch_start : frame.end]
    header = parse_header(batch)
    if not is_joined(header):
        return run
    rest = from_offset(batch, header, offset)
    data = b"".join((frame_prefix(len(rest)), rest, run.data[frame.end :]))
    return replace(run, data=data, first_offset=offset)


def _field(data: bytes, start: int, field: slice) -> int:
    return int.from_bytes(data[start + field.start : start + field.stop], "little")
