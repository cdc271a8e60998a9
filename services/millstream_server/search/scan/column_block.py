"""Consecutive records as columns, which a ``ColumnCollector`` receives. No I/O.

A block looks the same whether its columns are stored in a sealed segment or extracted from batches.
``term.decide(block)`` selects the rows that the columns can decide, and only the other rows need
their lines. The block keeps the parsed lines, so several queries can share the work.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence

import numpy as np
from numpy.typing import NDArray

from millstream_server.logs.columns.cells import (
    IRREGULAR,
    CellReadings,
    Mask,
    MatchVerdict,
    as_readings,
)
from millstream_server.logs.columns.table import FieldTable, Integers
from millstream_server.logs.line.fields import ParsedLine
from millstream_server.logs.patterns.signatures import Signature, signature_of
from millstream_server.search.scan.messages import ScanFilter
from millstream_server.search.scan.prefilter.literals import Prefilter
from millstream_server.storage.batches.kafka_records import Fields

Positions = NDArray[np.intp]


class ColumnBlock(ABC):
    """A ``CellTable`` of rows in the order of their offsets, which keeps what queries compute."""

    def __init__(self, topic: str, offsets: Integers, sort_ms: Integers, wanted: Mask) -> None:
        self.offsets = offsets
        self.sort_ms = sort_ms
        #: The rows at the offsets and in the time range of the scan.
        self.wanted = wanted
        self._topic = topic
        self._lines: dict[int, ParsedLine] = {}
        self._signatures: dict[int, Signature] = {}
        self._readings: dict[str, list[CellReadings | None]] = {}
        self._irregular: dict[str, Mask] = {}

    @property
    @abstractmethod
    def table(self) -> FieldTable:
        """The cells of the fields that the queries name."""

    @abstractmethod
    def candidates(self, wanted: Mask, prefilter: Prefilter | None) -> Iterator[tuple[int, Fields]]:
        """Yield the wanted rows, the last first, except some that the prefilter excludes."""

    @abstractmethod
    def values(self, rows: Positions) -> Sequence[bytes | None]:
        """Return the values of some records."""

    def may_match(self, wanted: ScanFilter) -> bool:
        """False if an index shows that no row matches."""
        return True

    def irregular(self, field: str) -> Mask:
        """Return the rows whose lines must be parsed for a field."""
        rows = self._irregular.get(field)
        if rows is None:
            rows = self._irregular[field] = self.table.cells(field).irregular()
        return rows

    def test(self, field: str, accepts: Callable[[CellReadings], bool]) -> MatchVerdict:
        """Return the rows with an accepted cell."""
        cells = self.table.cells(field)
        readings = self._readings.get(field)
        if readings is None:
            readings = [None if cell is IRREGULAR else as_readings(cell) for cell in cells.distinct]
            self._readings[field] = readings
        is_accepted = [cell is not None and accepts(cell) for cell in readings]
        certain = np.array(is_accepted, bool).take(cells.codes)
        return MatchVerdict(certain, certain | self.irregular(field))

    def undecided(self) -> MatchVerdict:
        """Return the verdict that any row may match."""
        return self.table.undecided()

    def line(self, row: int, fields: Fields) -> ParsedLine:
        """Return the line of a candidate."""
        line = self._lines.get(row)
        if line is None:
            line = self._lines[row] = ParsedLine(self._topic, *fields[2:])
        return line

    def signature(self, row: int, line: ParsedLine) -> Signature:
        """Return the signature of a row's line."""
        signature = self._signatures.get(row)
        if signature is None:
            signature = self._signatures[row] = signature_of(line)
        return signature
