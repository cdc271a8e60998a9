"""Reads a broker's logs directly from its disk, without using the storage layer's code for lookups,
checks or caching."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import repeat
from typing import Any, NamedTuple

from millstream.record import BatchHeader, iterate_frames, parse_header
from millstream_server.storage.batches.payloads import columns_of, uncompressed
from tests.checker.stored_logs import segments_in_use
from tests.fakes.memory_files import MemoryFiles

LogKey = tuple[bytes, int]


@dataclass(frozen=True, slots=True)
class StoredBatch:
    """One batch, without the fields that each replica sets itself (synced end, header_crc)."""

    base_offset: int
    next_offset: int
    leader_epoch: int
    crc: int
    append_timestamp_ms: int
    producer_id: int
    producer_epoch: int
    base_sequence: int
    # True if some of its offsets have no record, as after a trim.
    has_gaps: bool

    @classmethod
    def of(cls, header: BatchHeader) -> "StoredBatch":
        """Create it from a batch header."""
        return cls(
            header.base_offset,
            header.next_offset,
            header.leader_epoch,
            header.crc,
            header.append_timestamp_ms,
            header.producer_id,
            header.producer_epoch,
            header.base_sequence,
            header.record_count <= header.last_offset_delta and not header.is_control,
        )


@dataclass
class LogScan:
    """An incremental scan of one log: its position, and the batches found so far."""

    batches: list[StoredBatch] = field(default_factory=list)
    headers: list[BatchHeader] = field(default_factory=list)
    generation: int = -1
    _log: Any = None
    _file: str = ""
    _position: int = 0
    _end_offset: int = 0

    def take(self, disk: MemoryFiles, log: Any) -> list[StoredBatch]:
        """Return the batches that were written since the previous call. The scan begins again if
        the log was truncated or recreated, or if the file at its position is gone."""
        is_gone = self._file and f"{log.path}/{self._file}" not in disk.paths()
        if (
            is_gone
            or log is not self._log
            or log.generation != self.generation
            or log.written_end_offset < self._end_offset
        ):
            self.__init__(generation=log.generation, _log=log)  # type: ignore[misc]
        if log.written_end_offset == self._end_offset:
            return []
        begin = len(self.batches)
        for name in segments_in_use(disk.list_directory(log.path)):
            if name < self._file:
                continue
            if name != self._file:
                self._file, self._position = name, 0
            self._take_file(disk.content(f"{log.path}/{name}"), log.written_end_offset)
        return self.batches[begin:]

    def _take_file(self, content: bytes, end_offset: int) -> None:
        data = content[self._position :]
        for frame in _frames(data):
            header = parse_header(data, frame.batch_start, frame.end)
            if header.next_offset > end_offset:
                return
            self.batches.append(StoredBatch.of(header))
            self.headers.append(header)
            self._position += frame.end - frame.start
            self._end_offset = header.next_offset


class StoredRecord(NamedTuple):
    """One record of a log."""

    offset: int
    key: bytes | None
    value: bytes | None


def stored_batches(disk: MemoryFiles, log: Any) -> Iterator[bytes]:
    """All batches in the files of a log, in order."""
    for name in segments_in_use(disk.list_directory(log.path)):
        data = disk.content(f"{log.path}/{name}")
        for frame in _frames(data):
            batch = data[frame.batch_start : frame.end]
            if parse_header(batch).next_offset > log.written_end_offset:
                return
            yield batch


def stored_records(disk: MemoryFiles, log: Any) -> Iterator[StoredRecord]:
    """All records in the files of a log, in order."""
    for batch in stored_batches(disk, log):
        header = parse_header(batch)
        if header.record_count and not header.is_control:
            columns = columns_of(uncompressed(batch, header), header)
            deltas = columns.offset_deltas or range(header.record_count)
            offsets = [header.base_offset + delta for delta in deltas]
            keys, values = columns.keys or repeat(None), columns.values or repeat(None)
            yield from map(StoredRecord, offsets, keys, values)


def _frames(data: bytes) -> Iterator[Any]:
    try:
        yield from iterate_frames(data)
    except ValueError:  # This is a torn write beyond the log end offset.
        return
