"""Rewrites the batches of appends according to a topic's policies. No I/O.

The batches of all appends become one set of columns, in which each record has a provisional offset.
A batch in which no policy has changed anything keeps its bytes. Any other batch is built again from
its remaining rows. It keeps its producer, its sequence numbers and its range of offsets, so a
removed record leaves a gap, as after compaction.
"""

from collections.abc import Iterator, Sequence
from functools import cached_property
from typing import NamedTuple

import numpy as np

from millstream.record import BatchHeader, parse_header
from millstream.record.batch import ATTRIBUTE_KAFKA, CODEC_MASK
from millstream.record.columns import TIMESTAMP_DELTA_MS_MAX
from millstream_server.logs.columns.buffers import (
    headers_of,
    items_of,
    listed,
    numbers_of,
    strings_of,
    taken,
)
from millstream_server.logs.columns.table import Integers
from millstream_server.policies.rewriting.decisions import DecidedRows, decide_rows
from millstream_server.policies.rewriting.messages import RewriteResult, RuleCount, TopicRules
from millstream_server.sealing.rows import schema
from millstream_server.sealing.rows.decoding import DecodedBatch, decode_batch
from millstream_server.sealing.rows.from_batches import rows_from
from millstream_server.sealing.rows.schema import Rows
from millstream_server.sealing.rows.to_batches import BATCH_COLUMNS, BatchBuilder
from millstream_server.storage.batches.compacted_batches import PAYLOAD_BYTES_MAX, DecodedRecord
from millstream_server.storage.batches.erased_batches import PLAIN_BYTES_MAX, divided
from millstream_server.storage.batches.kafka_records import NAMES_KEPT
from millstream_server.storage.batches.settled_batches import emptied

# The most that the columns of numbers add to a record and to a header in a batch.
_RECORD_FRAMING_BYTES = 24
_HEADER_FRAMING_BYTES = 12


class InvalidBatchError(Exception):
    """A batch has records that cannot be read, so they cannot be checked for secrets either."""


class _GrownTooLargeError(Exception):
    """The replacements do not fit into a batch."""


class _SentBatch(NamedTuple):
    """A batch, whose header has its provisional base offset."""

    data: bytes
    decoded: DecodedBatch

    @property
    def rows(self) -> slice:
        """Its place in the columns. A row's number is its provisional offset."""
        return slice(self.decoded.header.base_offset, self.decoded.header.next_offset)


class _KeptRows:
    """The masked rows that no policy has removed. All batches share one copy of them."""

    def __init__(self, decided: DecidedRows) -> None:
        self._decided = decided
        self._offsets = np.flatnonzero(decided.is_kept)

    def of(self, batch: _SentBatch) -> slice:
        """Return the place of a batch's rows."""
        return slice(*self._offsets.searchsorted((batch.rows.start, batch.rows.stop)).tolist())

    @cached_property
    def rows(self) -> Rows:
        """The ``BATCH_COLUMNS``."""
        if self._decided.is_kept.all():
            return self._decided.rows
        return {name: taken(self._decided.rows[name], self._offsets) for name in BATCH_COLUMNS}

    @cached_property
    def builder(self) -> BatchBuilder:
        """Builds batches from ``rows``."""
        return BatchBuilder(self.rows)

    def payload_bytes(self, own: slice) -> int:
        """Return an upper bound for the size of some rows in uncompressed columns."""
        return int(self._payload_ends[own.stop] - self._payload_ends[own.start])

    @cached_property
    def _payload_ends(self) -> Integers:
        bounds, names, values = headers_of(self.rows[schema.HEADERS])
        ends: Integers = _RECORD_FRAMING_BYTES * np.arange(len(bounds))
        ends += _HEADER_FRAMING_BYTES * bounds.astype(np.int64)
        for column in (names, values):
            ends += column.bounds[bounds]
        for name in (schema.KEY, schema.VALUE):
            ends += strings_of(self.rows[name]).bounds
        return ends


def rewrite_appends(rules: TopicRules, appends: Sequence[Sequence[bytes]]) -> list[RewriteResult]:
    """Return the result for the batches of each append. Raises InvalidBatchError."""
    try:
        return _rewritten(rules, appends, may_grow=True)
    except _GrownTooLargeError:
        if len(appends) == 1:
            return _rewritten(rules, appends, may_grow=False)
    return [result for batches in appends for result in rewrite_appends(rules, [batches])]


def _rewritten(
    rules: TopicRules, appends: Sequence[Sequence[bytes]], *, may_grow: bool
) -> list[RewriteResult]:
    sent = list(_decoded(appends))
    rows = rows_from([batch.decoded for own in sent for batch in own], log_append_time=False)
    value_sizes = np.diff(strings_of(rows[schema.VALUE]).bounds)
    decided = decide_rows(rules, rows, may_grow=may_grow)
    is_affected = np.any([np.zeros(len(value_sizes), bool), *decided.affected.values()], axis=0)
    kept = _KeptRows(decided)
    results = []
    for own in sent:
        own_rows = slice(own[0].rows.start, own[-1].rows.stop)
        if not is_affected[own_rows].any():
            results.append(RewriteResult())
            continue
        batches = []
        for batch in own:
            if is_affected[batch.rows].any():
                batches += _rebuilt(batch, kept, may_grow=may_grow)
            else:
                batches.append(batch.data)
        results.append(RewriteResult(batches, tuple(_counts(decided, own_rows, value_sizes))))
    return results


def _decoded(appends: Sequence[Sequence[bytes]]) -> Iterator[list[_SentBatch]]:
    offset = 0
    for batches in appends:
        own = []
        for data in batches:
            header = parse_header(data)._replace(base_offset=offset)
            try:
                decoded = decode_batch(data, header)
            except ValueError:
                decoded = None
            # The validation of a Kafka batch reads only its first and its last record in full.
            if decoded is None or (header.is_kafka and decoded.placeholder is None):
                raise InvalidBatchError("a record of the batch is malformed")
            own.append(_SentBatch(data, decoded))
            offset = header.next_offset
        yield own


def _counts(decided: DecidedRows, rows: slice, value_sizes: Integers) -> Iterator[RuleCount]:
    for name, is_affected in decided.affected.items():
        sizes = value_sizes[rows][is_affected[rows]]
        if len(sizes):
            yield RuleCount(name, len(sizes), int(sizes.sum()))


def _rebuilt(batch: _SentBatch, kept: _KeptRows, *, may_grow: bool) -> list[bytes]:
    """Return one columnar batch whenever that can hold the records, because a retry is recognized
    by the sequence numbers of a whole batch."""
    header = batch.decoded.header
    own = kept.of(batch)
    if own.start == own.stop:
        return [emptied(header, keep_transaction=True)]
    size_bytes = kept.payload_bytes(own)
    if size_bytes > PAYLOAD_BYTES_MAX and may_grow:
        raise _GrownTooLargeError
    times_ms = numbers_of(kept.rows[schema.CREATE_TIME])[own]
    are_near = np.abs(times_ms - header.base_timestamp_ms).max() <= TIMESTAMP_DELTA_MS_MAX
    if size_bytes > PAYLOAD_BYTES_MAX or not are_near:
        indexes = np.arange(own.start, own.stop)
        rows = {name: taken(kept.rows[name], indexes) for name in BATCH_COLUMNS}
        return list(divided(header, _records(rows)))
    newest_ms = min(header.max_timestamp_ms, int(times_ms.max()))
    columnar = header._replace(
        attributes=_columnar_attributes(header, size_bytes),
        record_count=own.stop - own.start,
        max_timestamp_ms=newest_ms,
    )
    return [kept.builder.batch(columnar, own.start, own.stop)]


def _columnar_attributes(header: BatchHeader, size_bytes: int) -> int:
    attributes = header.attributes & ~ATTRIBUTE_KAFKA
    if header.is_kafka and size_bytes <= PLAIN_BYTES_MAX:
        attributes &= ~CODEC_MASK
    return attributes


def _records(rows: Rows) -> list[DecodedRecord]:
    bounds, names, values = headers_of(rows[schema.HEADERS])
    header_count = int(bounds[-1])
    texts = [name.decode("utf-8", NAMES_KEPT) for name in items_of(names, 0, header_count, b"")]
    pairs = list(zip(texts, items_of(values, 0, header_count, None), strict=True))
    return list(
        map(
            DecodedRecord,
            numbers_of(rows[schema.OFFSET]).tolist(),
            numbers_of(rows[schema.CREATE_TIME]).tolist(),
            listed(rows[schema.KEY], None),
            listed(rows[schema.VALUE], None),
            map(pairs.__getitem__, map(slice, bounds[:-1].tolist(), bounds[1:].tolist())),
        )
    )
