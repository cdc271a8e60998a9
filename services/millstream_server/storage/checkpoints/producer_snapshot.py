"""Producer snapshots: files next to a log's segments that hold its producer state at one offset.

``<offset, 20 digits>.producers`` is a checkpoint whose payload is, little-endian::

    u32  version, 1
    u32  number of producers, then for each
         u64 producer id · u32 epoch · u8 number of batches, then for each, oldest first,
             u32 first sequence · u32 last sequence · u64 base offset · u64 last offset
             · u64 append timestamp, milliseconds

Version 2 is written only for a log with transactions. It continues after the producers::

    u32  number of producers with an open transaction or a marker, then for each
         u64 producer id · start of the open transaction · i64 offset of the last marker, or -1
         · u64 its number · u64 its append timestamp · start of the transaction that it ended
    u32  number of aborted transactions, then for each, in the order of their markers,
         u64 producer id · u64 first offset · u64 offset of the marker

The start of a transaction is an i64 offset, or -1 for none, and a u64 append timestamp.

A snapshot at offset S makes it unnecessary to replay the batches below S (invariant 22). The latest
three snapshots are kept, because the durable recovery point may be older than the latest one. The
last snapshot at or below the log start offset is also kept, because its batches have been deleted.
"""

import struct
from collections.abc import Iterator, Sequence
from itertools import starmap

from msgspec.structs import astuple, replace

from millstream_server.runtime.system.checkpoint import (
    CorruptCheckpointError,
    read_checkpoint,
    write_checkpoint,
)
from millstream_server.runtime.system.interfaces import Files
from millstream_server.storage.model.aborted import AbortedIndex, AbortedTransaction
from millstream_server.storage.model.producers import (
    AppendedBatch,
    LastMarker,
    ProducerState,
    ProducerTable,
    TransactionStart,
)
from millstream_server.storage.model.snapshot import ProducerSnapshot

SNAPSHOT_SUFFIX = ".producers"
_VERSION = 1
_VERSION_WITH_TRANSACTIONS = 2
_KEPT = 3
_COUNTS = struct.Struct("<II")
_PRODUCER = struct.Struct("<QIB")
_BATCH = struct.Struct("<IIQQQ")
_COUNT = struct.Struct("<I")
_TRANSACTIONAL = struct.Struct("<QqQqQQqQ")
_ABORTED = struct.Struct("<QQQ")
_NO_START = TransactionStart(-1, 0)
_NO_MARKER = LastMarker(0, -1, 0)


def encode_snapshot(snapshot: ProducerSnapshot) -> bytes:
    """Encode the payload of a snapshot."""
    pieces, transactional = [], []
    for producer_id, state in snapshot.producers:
        pieces.append(_PRODUCER.pack(producer_id, state.epoch, len(state.batches)))
        pieces.extend(_BATCH.pack(*astuple(batch)) for batch in state.batches)
        if state.open is not None or state.marker is not None:
            transactional.append(_encode_transactional(producer_id, state))
    version = _VERSION
    if transactional or len(snapshot.aborted):
        version = _VERSION_WITH_TRANSACTIONS
        pieces += (_COUNT.pack(len(transactional)), *transactional)
        pieces += (_COUNT.pack(len(snapshot.aborted)), *starmap(_ABORTED.pack, snapshot.aborted))
    return _COUNTS.pack(version, len(snapshot.producers)) + b"".join(pieces)


def _encode_transactional(producer_id: int, state: ProducerState) -> bytes:
    marker = state.marker or _NO_MARKER
    return _TRANSACTIONAL.pack(
        producer_id,
        *(state.open or _NO_START),
        marker.offset,
        marker.number,
        marker.append_timestamp_ms,
        *(marker.ended or _NO_START),
    )


def decode_snapshot(payload: bytes) -> ProducerSnapshot:
    """Decode the payload of a snapshot. Raises ValueError."""
    try:
        version, count = _COUNTS.unpack_from(payload)
        if version not in (_VERSION, _VERSION_WITH_TRANSACTIONS):
            raise ValueError(f"unknown producer snapshot version {version}")
        table = ProducerTable()
        position = _COUNTS.size
        for _ in range(count):
            producer_id, epoch, batches = _PRODUCER.unpack_from(payload, position)
            rows, position = _rows(_BATCH, batches, payload, position + _PRODUCER.size)
            table.put(producer_id, ProducerState(epoch, tuple(starmap(AppendedBatch, rows))))
        if version == _VERSION:
            return ProducerSnapshot(table)
        rows, position = _counted_rows(_TRANSACTIONAL, payload, position)
        for row in rows:
            _decode_transactional(table, row)
        rows, position = _counted_rows(_ABORTED, payload, position)
    except struct.error as error:
        raise ValueError(str(error)) from None
    return ProducerSnapshot(table, AbortedIndex(starmap(AbortedTransaction, rows)))


def _decode_transactional(table: ProducerTable, row: tuple[int, ...]) -> None:
    producer_id, open_offset, open_ms, offset, number, marker_ms, ended_offset, ended_ms = row
    state = table.get(producer_id)
    if state is None:
        raise ValueError(f"the producer snapshot lacks producer {producer_id}")
    marker = LastMarker(number, offset, marker_ms, _start(ended_offset, ended_ms))
    state = replace(state, open=_start(open_offset, open_ms), marker=None if offset < 0 else marker)
    table.put(producer_id, state)


def _start(offset: int, timestamp_ms: int) -> TransactionStart | None:
    return None if offset < 0 else TransactionStart(offset, timestamp_ms)


def _counted_rows(
    layout: struct.Struct, payload: bytes, position: int
) -> tuple[Iterator[tuple[int, ...]], int]:
    return _rows(layout, _COUNT.unpack_from(payload, position)[0], payload, position + _COUNT.size)


def _rows(
    layout: struct.Struct, count: int, payload: bytes, position: int
) -> tuple[Iterator[tuple[int, ...]], int]:
    """Return ``count`` rows from a position, and the position after them."""
    end = position + count * layout.size
    if end > len(payload):
        raise ValueError("the producer snapshot is truncated")
    return layout.iter_unpack(payload[position:end]), end


class ProducerSnapshots:
    """The snapshot files of one log."""

    def __init__(self, files: Files, folder: str) -> None:
        self._files = files
        self._folder = folder

    def write(self, offset: int, snapshot: ProducerSnapshot, *, first: int = -1) -> None:
        """Write the snapshot at ``offset`` and delete old snapshots, except the last one at or
        below ``first``. Raises OSError."""
        write_checkpoint(self._files, self._path(offset), encode_snapshot(snapshot))
        found = list(self._offsets())
        kept = next((stored for stored in found if stored <= first), None)
        for old in found[_KEPT:]:
            if old != kept:
                self._files.remove(self._path(old))

    def newest(self, offset_max: int) -> tuple[int, ProducerSnapshot] | None:
        """Return the latest readable snapshot at or below ``offset_max``. Raises OSError."""
        for offset in self._offsets():
            if offset <= offset_max and (snapshot := self._read(offset)) is not None:
                return offset, snapshot
        return None

    def replay_start(self, offset_max: int, first_offset: int) -> tuple[int, ProducerSnapshot]:
        """Return the offset and the state from which to replay a log up to ``offset_max``. The
        log's files begin at ``first_offset``. Raises OSError."""
        offset, snapshot = self.newest(offset_max) or (first_offset, ProducerSnapshot())
        snapshot.forget_markers(first_offset, offset)
        return offset, snapshot

    def forget_markers(self, end_offset: int) -> None:
        """Rewrite the snapshots that depend on markers below an offset, before compaction removes
        these markers. Raises OSError."""
        for offset in list(self._offsets()):
            snapshot = self._read(offset)
            if snapshot is not None and snapshot.forget_markers(end_offset, offset):
                write_checkpoint(self._files, self._path(offset), encode_snapshot(snapshot))

    def add_aborted(self, entries: Sequence[AbortedTransaction]) -> None:
        """Add the transactions of older records that are about to join the log. Raises OSError."""
        for offset in list(self._offsets()):
            if (snapshot := self._read(offset)) is not None:
                snapshot.aborted = snapshot.aborted.including(entries).part(end_offset=offset)
                write_checkpoint(self._files, self._path(offset), encode_snapshot(snapshot))

    def _read(self, offset: int) -> ProducerSnapshot | None:
        try:
            payload = read_checkpoint(self._files, self._path(offset))
            return None if payload is None else decode_snapshot(payload)
        except CorruptCheckpointError, ValueError:
            return None

    def drop_above(self, offset: int) -> None:
        """Remove the snapshots above an offset. Raises OSError."""
        for found in list(self._offsets()):
            if found > offset:
                self._files.remove(self._path(found))

    def _offsets(self) -> Iterator[int]:
        """Yield the offsets of all snapshots, latest first."""
        for name in reversed(self._files.list_directory(self._folder)):
            stem = name.removesuffix(SNAPSHOT_SUFFIX)
            if stem != name and stem.isdecimal():
                yield int(stem)

    def _path(self, offset: int) -> str:
        return f"{self._folder}/{offset:020d}{SNAPSHOT_SUFFIX}"
