"""Producer snapshots: files next to a log's segments that hold its producer state at one offset.

``<offset, 20 digits>.producers`` is a checkpoint whose payload is, little-endian::

    u32  version, 1
    u32  number of producers, then for each
         u64 producer id · u32 epoch · u8 number of batches, then for each, oldest first,
             u32 first sequence · u32 last sequence · u64 base offset · u64 last offset
             · u64 append timestamp, milliseconds

A snapshot at offset S makes it unnecessary to replay the batches below S (invariant 22). The latest
three snapshots are kept, because the durable recovery point may be older than the latest one. The
last snapshot at or below the log start offset is also kept, because its batches have been deleted.
"""

import struct
from collections.abc import Iterator
from itertools import starmap

from msgspec.structs import astuple

from millstream_server.runtime.system.checkpoint import (
    CorruptCheckpointError,
    read_checkpoint,
    write_checkpoint,
)
from millstream_server.runtime.system.interfaces import Files
from millstream_server.storage.model.producers import AppendedBatch, ProducerState, ProducerTable

SNAPSHOT_SUFFIX = ".producers"
_VERSION = 1
_KEPT = 3
_COUNTS = struct.Struct("<II")
_PRODUCER = struct.Struct("<QIB")
_BATCH = struct.Struct("<IIQQQ")


def encode_snapshot(table: ProducerTable) -> bytes:
    """Encode producer state as the payload of a snapshot."""
    pieces = [_COUNTS.pack(_VERSION, len(table))]
    for producer_id, state in table:
        pieces.append(_PRODUCER.pack(producer_id, state.epoch, len(state.batches)))
        pieces.extend(_BATCH.pack(*astuple(batch)) for batch in state.batches)
    return b"".join(pieces)


def decode_snapshot(payload: bytes) -> ProducerTable:
    """Decode the payload of a snapshot. Raises ValueError."""
    try:
        version, count = _COUNTS.unpack_from(payload)
        if version != _VERSION:
            raise ValueError(f"unknown producer snapshot version {version}")
        table = ProducerTable()
        position = _COUNTS.size
        for _ in range(count):
            producer_id, epoch, batches = _PRODUCER.unpack_from(payload, position)
            position += _PRODUCER.size
            end = position + batches * _BATCH.size
            found = tuple(starmap(AppendedBatch, _BATCH.iter_unpack(payload[position:end])))
            if len(found) != batches or not found:
                raise ValueError("the producer snapshot is truncated")
            table.put(producer_id, ProducerState(epoch, found))
            position = end
    except struct.error as error:
        raise ValueError(str(error)) from None
    return table


class ProducerSnapshots:
    """The snapshot files of one log."""

    def __init__(self, files: Files, folder: str) -> None:
        self._files = files
        self._folder = folder

    def write(self, offset: int, table: ProducerTable, *, first: int = -1) -> None:
        """Write the snapshot at ``offset`` and delete old snapshots, except the last one at or
        below ``first``. Raises OSError."""
        write_checkpoint(self._files, self._path(offset), encode_snapshot(table))
        found = list(self._offsets())
        kept = next((one for one in found if one <= first), None)
        for old in found[_KEPT:]:
            if old != kept:
                self._files.remove(self._path(old))

    def newest(self, offset_max: int) -> tuple[int, ProducerTable] | None:
        """Return the latest readable snapshot at or below ``offset_max``. Raises OSError."""
        for offset in self._offsets():
            if offset > offset_max:
                continue
            try:
                payload = read_checkpoint(self._files, self._path(offset))
                if payload is not None:
                    return offset, decode_snapshot(payload)
            except (CorruptCheckpointError, ValueError):
                continue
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
