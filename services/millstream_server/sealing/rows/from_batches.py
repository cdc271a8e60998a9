"""Joins the columns of decoded batches into rows.

A batch already stores its values as one buffer with end positions, much as Arrow does. So the
buffers are concatenated, and no single record is touched. For example, batches whose values end at
``[3, 8]`` and ``[4]`` give one array with the bounds ``[0, 3, 8, 12]``.
"""

from collections.abc import Callable, Sequence

import numpy as np
import pyarrow as pa

from millstream_server.logs.columns.buffers import (
    Headers,
    Numbers,
    Strings,
    flag_array,
    header_array,
    number_array,
    string_array,
)
from millstream_server.logs.columns.header_sets import HEADERS_TYPE
from millstream_server.sealing.rows import schema
from millstream_server.sealing.rows.decoding import DecodedBatch, PackedStrings
from millstream_server.sealing.rows.schema import Rows
from millstream_server.storage.batches.timestamp_types import has_append_time

# Batches are converted together, up to these limits, because each conversion has a fixed cost.
_CONVERTED_BYTES = 1024 * 1024
_CONVERTED_BATCHES = 2048


class BatchConverter:
    """Collects decoded batches, and converts many of them at once."""

    def __init__(self, receive: Callable[[Rows], None], *, log_append_time: bool) -> None:
        """``log_append_time`` is the topic's original timestamp type."""
        self._receive = receive
        self._log_append_time = log_append_time
        self._batches: list[DecodedBatch] = []
        self._size_bytes = 0

    def add(self, batch: DecodedBatch) -> None:
        """Add the next batch."""
        self._batches.append(batch)
        self._size_bytes += batch.size_bytes
        if self._size_bytes >= _CONVERTED_BYTES or len(self._batches) >= _CONVERTED_BATCHES:
            self.flush()

    def flush(self) -> None:
        """Pass on the record columns of all added batches."""
        if self._batches:
            rows = rows_from(self._batches, log_append_time=self._log_append_time)
            self._batches = []
            self._size_bytes = 0
            self._receive(rows)


def rows_from(batches: Sequence[DecodedBatch], *, log_append_time: bool) -> Rows:
    """Return the record columns of one or more batches."""
    headers = [batch.header for batch in batches]
    counts = [header.record_count for header in headers]

    def per_row(of_batches: Sequence[int] | Numbers) -> Numbers:
        return np.repeat(np.asarray(of_batches, np.int64), counts)

    indexes = np.arange(sum(counts)) - per_row(_starts(counts))
    # Stored offset deltas are never below the indexes, and absent ones are read as zero.
    deltas = np.maximum(indexes, _joined([batch.offset_deltas for batch in batches], counts, "u4"))
    create_ms = per_row([header.base_timestamp_ms for header in headers])
    create_ms += _joined([batch.time_deltas for batch in batches], counts, "i8")
    append_ms = per_row([header.append_timestamp_ms for header in headers])
    max_ms = per_row([header.max_timestamp_ms for header in headers])
    by_append = per_row([has_append_time(header, log_append_time) for header in headers]) > 0
    numbers = {
        schema.OFFSET: per_row([header.base_offset for header in headers]) + deltas,
        schema.TIMESTAMP: np.where(by_append, append_ms, create_ms),
        schema.SORT_TIME: np.where(by_append, append_ms, np.minimum(create_ms, max_ms)),
        schema.CREATE_TIME: create_ms,
        schema.APPEND_TIME: append_ms,
        schema.LEADER_EPOCH: per_row([header.leader_epoch for header in headers]),
    }
    header_counts = [batch.header_names.item_count for batch in batches]
    record_headers = Headers(
        _bounds([batch.header_ends for batch in batches], counts, header_counts),
        _strings([batch.header_names for batch in batches]),
        _strings([batch.header_values for batch in batches]),
    )
    return {
        **{name: number_array(column, pa.int64()) for name, column in numbers.items()},
        schema.LOG_APPEND_TIME: flag_array(by_append),
        schema.STARTS_BATCH: flag_array(indexes == 0),
        schema.KEY: string_array(_strings([batch.keys for batch in batches])),
        schema.VALUE: string_array(_strings([batch.values for batch in batches])),
        schema.HEADERS: header_array(record_headers, HEADERS_TYPE),
    }


def _strings(columns: Sequence[PackedStrings]) -> Strings:
    counts, ends, data, nulls = zip(*columns, strict=True)
    bounds = _bounds(ends, counts, [*map(len, data)])
    joined = memoryview(b"".join(data))
    if all(ends) and not any(nulls):
        return Strings(bounds, joined, None)
    is_null = np.repeat([not part for part in ends], counts)
    if any(nulls):
        starts = np.repeat(_starts(counts), [len(part) // 4 for part in nulls])
        is_null[starts + np.frombuffer(b"".join(nulls), np.uint32)] = True
    return Strings(bounds, joined, is_null if is_null.any() else None)


def _bounds(ends: Sequence[bytes], counts: Sequence[int], sizes: Sequence[int]) -> Numbers:
    """Turn end positions within each batch into bounds within their concatenated buffers."""
    bounds = np.repeat(np.append(0, _starts(sizes)), [1, *counts])
    bounds[1:] += _joined(ends, counts, "u4")
    return bounds


def _joined(parts: Sequence[bytes], counts: Sequence[int], kind: str) -> Numbers:
    """Concatenate columns of numbers, with zeros for the absent ones."""
    width = np.dtype(kind).itemsize
    whole = [part or bytes(width * count) for part, count in zip(parts, counts, strict=True)]
    return np.frombuffer(b"".join(whole), kind)


def _starts(sizes: Sequence[int]) -> Numbers:
    return np.cumsum([0, *sizes[:-1]])
