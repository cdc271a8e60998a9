"""Rebuilds the batches that placeholders stand for.

A placeholder for one batch gives that batch again. A merged placeholder gives one batch for each
second in which its records were appended, because a batch has only one append time. For example, a
hundred batches that arrived within three seconds come back as three or four. If the append times
are the records' timestamps, there is a batch for each millisecond instead.
"""

from collections.abc import Iterator
from itertools import pairwise, repeat

import numpy as np

from millstream.record import BatchHeader, decode_records
from millstream.record.batch import CODEC_MASK
from millstream.record.columns import TIMESTAMP_DELTA_MS_MAX
from millstream.shared.varints import encode_varint
from millstream.v1.record_pb2 import HeaderColumns, Records
from millstream_server.logs.columns.buffers import (
    Numbers,
    Strings,
    flags_of,
    headers_of,
    numbers_of,
    strings_of,
)
from millstream_server.sealing.rows import schema
from millstream_server.sealing.rows.schema import Rows
from millstream_server.storage.batches import kafka_records
from millstream_server.storage.batches.compacted_batches import is_joined, stored_batch
from millstream_server.storage.batches.payloads import compressed
from millstream_server.storage.sealed.manifest import CorruptFileError
from millstream_server.storage.sealed.placeholders import Placeholder

BATCH_COLUMNS = (
    schema.OFFSET,
    schema.CREATE_TIME,
    schema.APPEND_TIME,
    schema.LOG_APPEND_TIME,
    schema.STARTS_BATCH,
    schema.KEY,
    schema.VALUE,
    schema.HEADERS,
)
# Followers and lag estimates receive append times with this precision, unless they are timestamps.
_APPEND_PRECISION_MS = 1000

_Pieces = list[bytes | memoryview]


class BatchBuilder:
    """Builds batches from consecutive rows that have the ``BATCH_COLUMNS``."""

    def __init__(self, rows: Rows) -> None:
        self._offsets = numbers_of(rows[schema.OFFSET])
        self._create_ms = numbers_of(rows[schema.CREATE_TIME])
        self._append_ms = numbers_of(rows[schema.APPEND_TIME])
        self._by_append = flags_of(rows[schema.LOG_APPEND_TIME])
        self._starts_batch = flags_of(rows[schema.STARTS_BATCH])
        self._keys = strings_of(rows[schema.KEY])
        self._values = strings_of(rows[schema.VALUE])
        self._headers = headers_of(rows[schema.HEADERS])

    def batches(
        self, header: BatchHeader, placeholder: Placeholder, end_offset: int
    ) -> Iterator[bytes]:
        """Yield stored batches for exactly the placeholder's offsets, except that merged batches
        stop at ``end_offset``. Raises CorruptFileError."""
        start, end = self._offsets.searchsorted((header.base_offset, header.next_offset)).tolist()
        if end - start != header.record_count:
            raise missing_rows(header.base_offset)
        header = header._replace(attributes=header.attributes & ~CODEC_MASK | placeholder.encoding)
        if not (is_joined(header) and placeholder.can_merge):
            yield self.batch(header, start, end)
            return
        end_offset = min(end_offset, header.next_offset)
        end = int(self._offsets.searchsorted(end_offset))
        cuts = self._cuts(start, end)
        offsets = [*self._base_offsets(cuts, header, placeholder).tolist(), end_offset]
        for (low, high), (base_offset, next_offset), base_ms, max_ms, append_ms in zip(
            pairwise([*cuts.tolist(), end]),
            pairwise(offsets),
            self._create_ms[cuts].tolist(),
            np.maximum.reduceat(self._create_ms[:end], cuts).tolist(),
            np.maximum.reduceat(self._append_ms[:end], cuts).tolist(),
            strict=True,
        ):
            part = header._replace(
                base_offset=base_offset,
                last_offset_delta=next_offset - base_offset - 1,
                record_count=high - low,
                base_timestamp_ms=base_ms,
                max_timestamp_ms=max_ms,
                append_timestamp_ms=append_ms,
            )
            yield self.batch(part, low, high)

    def _base_offsets(
        self, cuts: Numbers, header: BatchHeader, placeholder: Placeholder
    ) -> Numbers:
        """Return the base offsets of the original batches that begin with these rows."""
        offsets = self._offsets[cuts]
        if placeholder.gap_starts:
            starts = header.base_offset + np.array(placeholder.gap_starts)
            rows = self._offsets.searchsorted(starts)
            offsets[np.isin(cuts, rows)] = starts[np.isin(rows, cuts)]
        return offsets

    def _cuts(self, start: int, end: int) -> Numbers:
        """Return the rows at which batches begin. An original batch began at each of them."""
        create_ms = self._create_ms[start:end]
        if int(create_ms.max()) - int(create_ms.min()) > TIMESTAMP_DELTA_MS_MAX:
            return start + np.flatnonzero(self._starts_batch[start:end])
        precision_ms = 1 if self._by_append[start] else _APPEND_PRECISION_MS
        periods = self._append_ms[start:end] // precision_ms
        return start + np.flatnonzero(np.append(True, periods[1:] != periods[:-1]))

    def batch(self, header: BatchHeader, start: int, end: int) -> bytes:
        """Return a stored batch with this header, and with a range of the rows."""
        deltas_ms = self._create_ms[start:end] - header.base_timestamp_ms
        pieces = _strings(Records.KEY_ENDS_FIELD_NUMBER, self._keys, start, end)
        pieces += _strings(Records.VALUE_ENDS_FIELD_NUMBER, self._values, start, end)
        if not header.is_kafka and np.count_nonzero(deltas_ms):
            pieces += _numbers(Records.TIMESTAMP_DELTAS_MS_FIELD_NUMBER, deltas_ms)
        pieces += self._header_columns(start, end)
        if end - start <= header.last_offset_delta:
            offset_deltas = self._offsets[start:end] - header.base_offset
            pieces += _numbers(Records.OFFSET_DELTAS_FIELD_NUMBER, offset_deltas)
        payload = b"".join(pieces)
        if header.is_kafka:
            payload = _kafka_records(payload, deltas_ms.tolist())
        return stored_batch(compressed(payload, header), header)

    def _header_columns(self, start: int, end: int) -> _Pieces:
        bounds, names, values = self._headers
        low = int(bounds[start])
        high = int(bounds[end])
        if low == high:
            return []
        pieces = _numbers(HeaderColumns.RECORD_ENDS_FIELD_NUMBER, bounds[start + 1 : end + 1] - low)
        pieces += _strings(HeaderColumns.NAME_ENDS_FIELD_NUMBER, names, low, high)
        pieces += _strings(HeaderColumns.VALUE_ENDS_FIELD_NUMBER, values, low, high, required=True)
        return _field(Records.HEADERS_FIELD_NUMBER, b"".join(pieces))


def missing_rows(base_offset: int) -> CorruptFileError:
    """Return the error for a placeholder whose record count differs from its rows."""
    return CorruptFileError(f"the rows do not match the outline's batch at offset {base_offset}")


def _kafka_records(payload: bytes, deltas_ms: list[int]) -> bytes:
    columns = decode_records(payload, len(deltas_ms), name_errors=kafka_records.NAMES_KEPT)
    return kafka_records.encode(
        zip(
            deltas_ms,
            range(len(deltas_ms)),
            columns.keys or repeat(None),
            columns.values or repeat(None),
            columns.headers or repeat(()),
            strict=False,  # The ``repeat`` iterators are infinite.
        )
    )


def _strings(
    ends_number: int, strings: Strings, start: int, end: int, *, required: bool = False
) -> _Pieces:
    """Encode three consecutive fields: end positions, items and null indexes. Unless the column is
    required, it is omitted if all items are null."""
    bounds, data, is_null = strings
    nulls = None if is_null is None else is_null[start:end].nonzero()[0]
    if nulls is not None and len(nulls) == end - start and not required:
        return []
    pieces = _numbers(ends_number, bounds[start + 1 : end + 1] - bounds[start])
    pieces += _field(ends_number + 1, data[bounds[start] : bounds[end]])
    return pieces if nulls is None else pieces + _numbers(ends_number + 2, nulls)


def _numbers(number: int, numbers: Numbers) -> _Pieces:
    return _field(number, numbers.astype(np.uint32).tobytes())


def _field(number: int, data: bytes | memoryview) -> _Pieces:
    """Encode a length-delimited Protobuf field."""
    return [encode_varint(number << 3 | 2), encode_varint(len(data)), data] if data else []
