"""Decides which lines a sample keeps. No I/O.

Each line gets a *position* between 0 and 1, and a sample of 10 % keeps the positions below 0.1. The
position depends only on the line's trace ID or request ID. All brokers and policies therefore agree
about a trace, and a sample of 10 % is a part of a sample of 50 %.

An ID such as ``checkout`` or ``worker-1`` may be an unknown constant. Its position changes every
minute, which divides few requests, and lets a constant keep its share of the minutes.
"""

from collections.abc import Sequence
from typing import NamedTuple
from zlib import crc32

import numpy as np
from numpy.typing import NDArray

from millstream.record.reserved_headers import SPLIT_HEADER
from millstream_server.logs.columns.buffers import listed, taken
from millstream_server.logs.columns.cells import IRREGULAR, Cell, as_readings
from millstream_server.logs.columns.lists import integers_of
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.traces.constant_ids import may_be_constant
from millstream_server.logs.fields.traces.ids import GROUPING_NAMES, decoded_id, normalized_id
from millstream_server.search.scan.selected_rows import SelectedRows

_NO_GROUP = -1
# A group is a checksum of 32 bits, plus this flag if its ID may be a constant.
_DOUBTFUL = 1 << 32
_MINUTE_MS = 60_000
# The first of these fields in which a line has an ID identifies its group. The last one keeps the
# pieces of a long line together.
_ID_FIELDS = tuple(map(LineField, (*GROUPING_NAMES, SPLIT_HEADER)))


class SampledLine(NamedTuple):
    """Everything that determines the position of a record."""

    line: ParsedLine
    time_ms: int
    offset: int


def sample_positions(rows: SelectedRows) -> NDArray[np.float64]:
    """Return the position of each row. Lines without an ID are independent of each other."""
    groups: Integers = np.full(len(rows), _NO_GROUP, np.int64)
    for field in _ID_FIELDS:
        is_open = groups == _NO_GROUP
        if not is_open.any():
            break
        groups[is_open] = _groups_by(field, rows, is_open)
    groups = _in_minutes(groups, rows.times_ms)
    alone = rows.take(groups == _NO_GROUP)
    checksums = integers_of(
        map(crc32, listed(taken(rows.block.values, alone.rows), b"")), len(alone)
    )
    groups[groups == _NO_GROUP] = _own_group(checksums, alone.times_ms, alone.offsets)
    return _spread(groups)


def line_positions(lines: Sequence[SampledLine]) -> NDArray[np.float64]:
    """Return ``sample_positions`` for records that are not in columns."""
    groups: Integers = np.array([_group_of_line(each.line) for each in lines])
    own = np.array([(crc32(line.value), time_ms, offset) for line, time_ms, offset in lines])
    groups = _in_minutes(groups, own[:, 1])
    return _spread(np.where(groups == _NO_GROUP, _own_group(*own.T), groups))


def _in_minutes(groups: Integers, times_ms: Integers) -> Integers:
    """Replace the flag of each doubtful group with the minute of its line."""
    minutes = times_ms // _MINUTE_MS
    return np.where(groups >= _DOUBTFUL, (groups & ~_DOUBTFUL) + minutes * _DOUBTFUL, groups)


def _own_group(checksums: Integers, times_ms: Integers, offsets: Integers) -> Integers:
    """Identical lines, such as those of a health check, differ in their time or their place."""
    return (checksums << 20) + (times_ms << 10) + offsets


def _group_of_line(line: ParsedLine) -> int:
    groups = (_group_of(field, field.read(line).main_text) for field in _ID_FIELDS)
    return next((group for group in groups if group != _NO_GROUP), _NO_GROUP)


def _groups_by(field: LineField, rows: SelectedRows, is_wanted: NDArray[np.bool_]) -> Integers:
    """Return a checksum of the field's value for each wanted row, or ``_NO_GROUP``."""
    cells = rows.table([field.name]).cells(field.name)
    distinct = (_group_of(field, _text_of(cell)) for cell in cells.distinct)
    groups = integers_of(distinct, len(cells.distinct))[cells.codes]
    for index in rows.one_by_one(cells.irregular() & is_wanted):
        groups[index] = _group_of(field, field.read(rows.line(index)).main_text)
    return groups[is_wanted]


def _text_of(cell: Cell) -> str | None:
    return None if cell is IRREGULAR else as_readings(cell).value


def _group_of(field: LineField, text: str | None) -> int:
    """Return the group for a field's text, or ``_NO_GROUP``."""
    normalized = normalized_id(decoded_id(field.name, text))
    if normalized is None:
        return _NO_GROUP
    checksum = crc32(normalized.encode("utf-8", "replace"))
    return checksum | _DOUBTFUL if may_be_constant(normalized) else checksum


def _spread(numbers: Integers) -> NDArray[np.float64]:
    """Map similar numbers to unrelated positions, with the finalizer of SplitMix64."""
    mixed = numbers.astype(np.uint64)
    mixed = (mixed ^ (mixed >> np.uint64(30))) * np.uint64(0xBF58476D1CE4E5B9)
    mixed = (mixed ^ (mixed >> np.uint64(27))) * np.uint64(0x94D049BB133111EB)
    mixed ^= mixed >> np.uint64(31)
    return (mixed >> np.uint64(11)) / 2.0**53
