"""Reads single records of a columnar batch. This module is pure.

A queue often needs only a few records of a large batch. The columns have the end position of each
key, value and header, so a record is found without decoding the others. The batch also takes no
more memory than its uncompressed payload.
"""

from bisect import bisect_left
from collections.abc import Sequence

from millstream.record import BatchHeader, parse_records
from millstream.record.columns import RecordHeaders
from millstream_server.storage.batches.payloads import uncompressed

# The memory of a batch's objects, without their content.
_OVERHEAD_BYTES = 2_000


class _Column:
    """Byte strings that are joined into one. Some of them may be null."""

    __slots__ = ("_bounds", "_data", "_is_null")

    def __init__(self, ends: bytes, data: bytes, nulls: bytes = b"") -> None:
        self._bounds = _bounds(ends)
        self._data = data
        self._is_null = bytearray(len(ends) // 4 if nulls else 0)
        if nulls:
            for index in memoryview(nulls).cast("I"):
                self._is_null[index] = True

    def item(self, index: int) -> bytes | None:
        if self._is_null and self._is_null[index]:
            return None
        return self._data[self._bounds[index] : self._bounds[index + 1]]


class IndexedBatch:
    """An immutable batch. A control batch covers its offsets, but has no records."""

    __slots__ = (
        "_base_time_ms",
        "_header_bounds",
        "_header_names",
        "_header_values",
        "_keys",
        "_offset_deltas",
        "_time_deltas_ms",
        "_values",
        "append_timestamp_ms",
        "base_offset",
        "count",
        "leader_epoch",
        "memory_bytes",
        "next_offset",
    )

    def __init__(self, batch: bytes, header: BatchHeader, *, log_append_time: bool) -> None:
        """The batch must be verified. Raises the ValueErrors of ``millstream.record``."""
        self.base_offset = header.base_offset
        self.next_offset = header.next_offset
        self.append_timestamp_ms = header.append_timestamp_ms
        self.leader_epoch = header.leader_epoch
        self.count = 0 if header.is_control else header.record_count
        self.memory_bytes = _OVERHEAD_BYTES
        self._offset_deltas: Sequence[int] = range(self.count)
        if not self.count:
            return
        payload = uncompressed(batch, header)
        self.memory_bytes += len(payload)
        records = parse_records(payload, self.count)
        self._keys = self._values = None
        if key_ends := records.key_ends:
            self._keys = _Column(key_ends, records.keys, records.null_keys)
        if value_ends := records.value_ends:
            self._values = _Column(value_ends, records.values, records.null_values)
        if offset_deltas := records.offset_deltas:
            self._offset_deltas = memoryview(offset_deltas).cast("I")
        self._base_time_ms = header.base_timestamp_ms
        self._time_deltas_ms: Sequence[int] = ()
        if log_append_time:
            self._base_time_ms = header.append_timestamp_ms
        elif time_deltas := records.timestamp_deltas_ms:
            self._time_deltas_ms = memoryview(time_deltas).cast("i")
        self._header_bounds: Sequence[int] = ()
        if records.HasField("headers"):
            headers = records.headers
            self._header_bounds = _bounds(headers.record_ends)
            self._header_names = _Column(headers.name_ends, headers.names)
            self._header_values = _Column(headers.value_ends, headers.values, headers.null_values)

    def index_from(self, offset: int) -> int:
        """Return the index of the first record from an offset on, or ``count`` if there is none."""
        if offset <= self.base_offset:
            return 0
        return bisect_left(self._offset_deltas, offset - self.base_offset)

    def offset(self, index: int) -> int:
        """Return the offset of a record."""
        return self.base_offset + self._offset_deltas[index]

    def timestamp_ms(self, index: int) -> int:
        """Return the timestamp of a record."""
        deltas_ms = self._time_deltas_ms
        return self._base_time_ms + deltas_ms[index] if deltas_ms else self._base_time_ms

    def content(self, index: int) -> tuple[int, bytes | None, bytes | None]:
        """Return the timestamp, the key and the value of a record."""
        return (
            self.timestamp_ms(index),
            None if self._keys is None else self._keys.item(index),
            None if self._values is None else self._values.item(index),
        )

    def headers(self, index: int) -> RecordHeaders:
        """Return the headers of a record."""
        if not (bounds := self._header_bounds):
            return ()
        name = self._header_names.item
        value = self._header_values.item
        return [
            ((name(number) or b"").decode("utf-8", "replace"), value(number))
            for number in range(bounds[index], bounds[index + 1])
        ]


def _bounds(ends: bytes) -> Sequence[int]:
    """Return the start position of each item, followed by the end position of the last one."""
    return memoryview(bytes(4) + ends).cast("I")
