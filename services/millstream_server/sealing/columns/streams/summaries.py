"""The stream summary of a row group: the origin of each row, and the size of each stream.

Labels are often longer than their lines, so reading the headers would cost more than a scan. A
summary is compressed MessagePack: a ``_StreamSummary``, or nil if there are too many origins.
"""

import zlib
from collections import defaultdict
from collections.abc import Callable, Collection, Sequence
from copy import copy
from itertools import count
from typing import NamedTuple

import msgspec
import numpy as np

from millstream_server.logs.columns.cells import (
    IRREGULAR,
    Cell,
    CellReadings,
    CellTable,
    MatchVerdict,
)
from millstream_server.logs.columns.table import Cells, FieldTable, Integers
from millstream_server.logs.fields.bulk.origins import (
    LineOrigin,
    RowOrigins,
    label_fields,
    label_name,
)
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.logs.fields.loki.streams import DERIVED_FROM, label_field, stream_label
from millstream_server.sealing.columns.streams.counts import (
    DERIVED_FIELDS,
    ENTRY_LENGTH,
    StreamCount,
    derived_columns,
    listed,
    merged,
    row_entries,
)

_ORIGINS_MAX = 4096
_ENTRIES_MAX = 4096
# Sealing parses at most this many lines of a row group for each label.
_IRREGULAR_ROWS_MAX = 1024
_CODE = "<u2"
_NUMBER = "<u4"
# A decoded origin takes about this many times the memory of its bytes.
_ORIGIN_GROWTH = 8
_GROUP_BYTES = 1024


class _StreamSummary(msgspec.Struct, array_like=True):
    #: Each origin is encoded separately, so that a reader decodes it once for the whole file.
    origins: list[bytes]
    #: The origin of each row, compressed.
    codes: bytes
    #: The values of each derived label, and the compressed entries. Both are empty if unknown.
    values: list[list[Cell]] = []
    entries: bytes = b""


_encode = msgspec.msgpack.Encoder().encode
_decode_summary = msgspec.msgpack.Decoder(_StreamSummary | None).decode
_decode_origin = msgspec.msgpack.Decoder(LineOrigin).decode


def summarize_streams(table: FieldTable, lines: ParsedLines) -> bytes:
    """Return the summary of some lines, given their standard fields."""
    origins = lines.origins
    if len(origins.distinct) > _ORIGINS_MAX:
        return zlib.compress(_encode(None))
    summary = _StreamSummary(list(map(_encode, origins.distinct)), _packed(origins.codes, _CODE))
    columns = [
        _resolved(name, cells, lines)
        for name, cells in zip(DERIVED_FROM, derived_columns(table, origins), strict=True)
    ]
    entries = merged(row_entries(origins, columns, lines.raw.sizes))
    if entries.shape[1] <= _ENTRIES_MAX and not any(cells.irregular().any() for cells in columns):
        for codes, cells in zip(entries[1:], columns, strict=False):
            codes[:], used = Cells.of([cells.distinct[code] for code in codes.tolist()])
            summary.values.append(list(used))
        summary.entries = _packed(entries, _NUMBER)
    return zlib.compress(_encode(summary))


def _resolved(name: str, cells: Cells, lines: ParsedLines) -> Cells:
    """Replace a label's irregular cells by parsing their lines, unless that takes too long."""
    rows = np.flatnonzero(cells.irregular()).tolist()
    if not rows or len(rows) > _IRREGULAR_ROWS_MAX or lines.raw.is_huge[rows].any():
        return cells
    found = cells.at(np.arange(len(cells.codes)))
    for row in rows:
        found[row] = stream_label(lines.line(row), name) or None
    return Cells.of(found)


class _GroupSummary(NamedTuple):
    """A ``_StreamSummary`` whose origins and values are numbered within the whole file."""

    origins: Integers
    codes: bytes
    values: list[Integers]
    entries: bytes


class StreamSummaries:
    """The stream summaries of a file's row groups."""

    def __init__(self, sections: Sequence[bytes]) -> None:
        origins: dict[bytes, int] = defaultdict(count().__next__)
        values: dict[Cell, int] = defaultdict(count().__next__)
        self._group_count = len(sections)
        self._groups: dict[int, _GroupSummary] = {}
        #: An estimate of the memory that this object takes.
        self.size_bytes = _GROUP_BYTES * len(sections)
        for number, section in enumerate(sections):
            summary = _decode_summary(zlib.decompress(section))
            if summary is not None:
                group = _GroupSummary(
                    np.fromiter(map(origins.__getitem__, summary.origins), np.int32),
                    summary.codes,
                    [np.fromiter(map(values.__getitem__, own), np.int32) for own in summary.values],
                    summary.entries,
                )
                self._groups[number] = group
                self.size_bytes += len(group.codes) + len(group.entries)
                self.size_bytes += sum(array.nbytes for array in (group.origins, *group.values))
        self._origins = list(map(_decode_origin, origins))
        self._values = list(values)
        self._cells: dict[str, Cells] = {}
        self.size_bytes += _ORIGIN_GROWTH * (sum(map(len, origins)) + len(_encode(self._values)))

    def without(self, groups: Collection[int]) -> "StreamSummaries":
        """Return summaries to which some row groups are unknown."""
        others = copy(self)
        others._groups = {
            number: group for number, group in self._groups.items() if number not in groups
        }
        return others

    def without_derived(self, groups: Collection[int]) -> "StreamSummaries":
        """Return summaries that have only the origins of some row groups."""
        others = copy(self)
        others._groups = {
            number: group._replace(values=[], entries=b"") if number in groups else group
            for number, group in self._groups.items()
        }
        return others

    def of(self, groups: Sequence[int]) -> tuple[list[StreamCount], list[int]]:
        """Return the streams of some row groups, and the row groups whose streams are unknown."""
        parts = []
        unknown = []
        for number in groups:
            group = self._groups.get(number)
            if group is None or not group.entries:
                unknown.append(number)
                continue
            entries = _unpacked(group.entries, _NUMBER).reshape(ENTRY_LENGTH, -1)
            for codes, numbers in zip(entries, (group.origins, *group.values), strict=False):
                codes[:] = numbers.take(codes)
            parts.append(entries)
        if not parts:
            return [], unknown
        values = [self._values] * len(DERIVED_FIELDS)
        return listed(merged(np.hstack(parts)), self._origins, values), unknown

    def origins(self, groups: Sequence[int]) -> RowOrigins | None:
        """Return the origin of each row of some row groups, if all are known."""
        if not groups or not all(number in self._groups for number in groups):
            return None
        stored = map(self._groups.__getitem__, groups)
        codes = [group.origins.take(_unpacked(group.codes, _CODE)) for group in stored]
        return RowOrigins(np.concatenate(codes), self._origins, self._cells)

    def shared_cells(self, groups: Integers, field: str) -> Cells:
        """Return ``LineOrigin.cell`` for whole row groups. It is irregular if their rows differ."""
        cells = self._origin_cells(field)
        shared: list[Cell] = [IRREGULAR] * self._group_count
        for number, group in self._groups.items():
            codes = cells.codes.take(group.origins)
            if (codes == codes[0]).all():
                shared[number] = cells.distinct[codes[0]]
        codes, distinct = Cells.of(shared)
        return Cells(codes.take(groups), distinct)

    def test(self, field: str, accepts: Callable[[CellReadings], bool]) -> MatchVerdict:
        """Return the row groups in which all of a label's cells are accepted, and those in which
        any may be."""
        verdict = FieldTable(self._group_count, {}).undecided()
        name = label_name(field)
        if name in DERIVED_FROM:
            label = label_field(name)
            if field != label and any(one.cell(field) != one.cell(label) for one in self._origins):
                return verdict  # The values do not include pushed metadata.
            at = list(DERIVED_FROM).index(name)
            cells = Cells(np.arange(len(self._values)), self._values)
            used = {number: each.values[at] for number, each in self._groups.items() if each.values}
        else:
            cells = self._origin_cells(field)
            used = {number: each.origins for number, each in self._groups.items()}
        certain, possible = cells.test(accepts)
        for number, codes in used.items():
            verdict.certain[number] = certain.take(codes).all()
            verdict.possible[number] = possible.take(codes).any()
        return verdict

    def _origin_cells(self, field: str) -> Cells:
        return RowOrigins(np.arange(len(self._origins)), self._origins, self._cells).cells(field)


class LabelledGroups(NamedTuple):
    """A ``CellTable`` with an entry for each row group, which has labels as well as fields."""

    values: CellTable
    streams: Callable[[], StreamSummaries | None]

    def test(self, field: str, accepts: Callable[[CellReadings], bool]) -> MatchVerdict:
        """Return the verdict of the summaries that have the field."""
        streams = self.streams() if label_fields([field]) else None
        return (streams or self.values).test(field, accepts)

    def undecided(self) -> MatchVerdict:
        """Return the verdict that any row group may match."""
        return self.values.undecided()

    def events(self) -> MatchVerdict:
        """Return the verdict that any row group may have events."""
        return self.undecided()


def _packed(numbers: Integers, kind: str) -> bytes:
    return zlib.compress(numbers.astype(kind).tobytes(), 3)


def _unpacked(data: bytes, kind: str) -> Integers:
    return np.frombuffer(zlib.decompress(data), kind).astype(np.int64)
