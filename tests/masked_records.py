"""Masks decoded records with the engine for columns, as a broker's worker does."""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np
import pyarrow as pa

from millstream_server.logs.columns.buffers import binary_array, listed
from millstream_server.logs.columns.header_sets import HEADERS_TYPE
from millstream_server.logs.masking.columns import RecordColumns, mask_columns
from millstream_server.logs.masking.records import RawRecord, record_mask
from millstream_server.logs.masking.rule import MaskRule
from millstream_server.logs.parsers.matching.parser_set import NO_PARSERS, ParserSet


class PlainRecord(NamedTuple):
    """The parts of a record that a mask reads."""

    value: bytes | None
    key: bytes | None = None
    headers: tuple[tuple[bytes, bytes | None], ...] = ()


def columns_of(records: Sequence[PlainRecord]) -> RecordColumns:
    """Return the columns of some records."""
    return RecordColumns(
        binary_array([record.key for record in records]),
        binary_array([record.value for record in records]),
        pa.array([list(record.headers) for record in records], HEADERS_TYPE),
    )


def records_of(columns: RecordColumns) -> list[PlainRecord]:
    """Reverse ``columns_of``."""
    headers = [
        tuple((header["name"], header["value"]) for header in row)
        for row in columns.headers.to_pylist()
    ]
    return list(map(PlainRecord, listed(columns.values, None), listed(columns.keys, None), headers))


def masked_records(
    rule: MaskRule,
    records: Sequence[PlainRecord],
    parsers: ParserSet = NO_PARSERS,
    *,
    may_grow: bool = True,
) -> list[PlainRecord]:
    """Mask all records. Check that exactly the changed ones are reported, and that a list of
    records gets the same result as columns."""
    everything = np.ones(len(records), bool)
    columns, found = mask_columns(
        rule, columns_of(records), everything, parsers, may_grow=may_grow, is_log_topic=True
    )
    masked = records_of(columns)
    changes = [new != old for new, old in zip(masked, records, strict=True)]
    assert found.is_changed.tolist() == changes
    mask = record_mask(rule, parsers)
    pairs = zip(_raw(records), mask.masked_records(_raw(records), may_grow=may_grow), strict=True)
    assert [mask.stored_record(*pair, is_log_topic=True)[0] for pair in pairs] == _raw(masked)
    return masked


def _raw(records: Sequence[PlainRecord]) -> list[RawRecord]:
    return [RawRecord(key, value, list(headers)) for value, key, headers in records]


def masked_lines(
    rule: MaskRule, lines: Sequence[str], parsers: ParserSet = NO_PARSERS, *, may_grow: bool = True
) -> list[str]:
    """Like ``masked_records``, for records that have only a text."""
    records = [PlainRecord(line.encode()) for line in lines]
    masked = masked_records(rule, records, parsers, may_grow=may_grow)
    return [(record.value or b"").decode() for record in masked]
