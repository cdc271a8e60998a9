"""Consecutive records as columns, which every source yields to a scan. No I/O.

A block looks the same whether it is a row group of a sealed segment or some decoded batches. Its
columns may be read on first use, so a count by a stored field never decompresses the values.
"""

from abc import ABC, abstractmethod
from collections.abc import Collection, Sequence
from functools import cached_property

import numpy as np
import pyarrow as pa

from millstream_server.logs.columns.buffers import Strings, strings_of
from millstream_server.logs.columns.header_sets import HeaderSets
from millstream_server.logs.columns.parsing.parsed_lines import ParsedLines
from millstream_server.logs.columns.raw_lines import RawLines
from millstream_server.logs.columns.table import FieldTable, Integers


class RecordBlock(ABC):
    """Rows in the order of their offsets. A list of rows is always ascending."""

    row_count: int

    @property
    @abstractmethod
    def offsets(self) -> Integers:
        """The offset of each row."""

    @property
    @abstractmethod
    def sort_ms(self) -> Integers:
        """The timestamp by which each row sorts. Time ranges and buckets apply to it."""

    @property
    @abstractmethod
    def times_ms(self) -> Integers:
        """The timestamp that consumers receive for each row."""

    @property
    @abstractmethod
    def epochs(self) -> Integers:
        """The leader epoch of each row."""

    @property
    @abstractmethod
    def keys(self) -> Strings | None:
        """The key of each row, or None if no row has one."""

    @property
    @abstractmethod
    def values(self) -> pa.Array:
        """The value of each row, as a binary array."""

    @property
    @abstractmethod
    def headers(self) -> HeaderSets:
        """The headers of each row."""

    def stored_fields(self, names: Collection[str], as_numbers: Collection[str] = ()) -> FieldTable:
        """Return the cells that are known without parsing. All other cells are irregular."""
        return FieldTable(self.row_count, {})

    def stored_nanos(self) -> Integers | None:
        """Return ``record_nanos`` for each row, if that is known without parsing."""
        return None

    @cached_property
    def raw(self) -> RawLines:
        """The values and the headers."""
        return RawLines(self.values, self.headers)

    @cached_property
    def value_strings(self) -> Strings:
        """The buffers of the values."""
        return strings_of(self.values)

    def parsed(self, rows: Integers) -> ParsedLines:
        """Return the lines of exactly these rows."""
        return ParsedLines(self.raw if len(rows) == self.row_count else self.raw.take(rows))

    def extracted_fields(self, rows: Integers, names: Sequence[str]) -> FieldTable:
        """Parse some rows for some fields."""
        return self.parsed(rows).table(names)

    def all_rows(self) -> Integers:
        """Return the number of each row."""
        return np.arange(self.row_count)
