"""The file in which a group member logs each record that it receives, one row per record.

A row is five 64-bit numbers: partition, offset, record id, fingerprint, and the time of the poll in
nanoseconds on the monotonic clock, which all processes on a machine share. A member writes the rows
of a poll before it commits their offsets, so every committed record has a row.
"""

from array import array
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

from tools.demo.ledger import Deliveries, Delivery

ROW_NUMBERS = 5
ROW_BYTES = 8 * ROW_NUMBERS


class Row(NamedTuple):
    """A delivery with its time."""

    partition: int
    offset: int
    record_id: int
    fingerprint: int
    polled_ns: int


def encode_rows(rows: Iterable[Row]) -> bytes:
    """The bytes of rows."""
    numbers = array("q")
    for row in rows:
        numbers.extend(row)
    return numbers.tobytes()


class DeliveryFile:
    """Reads a member's file while it grows."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._numbers = array("q")

    def __len__(self) -> int:
        """Rows read so far."""
        return len(self._numbers) // ROW_NUMBERS

    def read_new(self) -> Sequence[int]:
        """Return the record ids of the complete rows that were added since the last call."""
        before = len(self)
        try:
            with open(self._path, "rb") as file:
                file.seek(before * ROW_BYTES)
                data = file.read()
        except FileNotFoundError:
            return ()
        self._numbers.frombytes(data[: len(data) // ROW_BYTES * ROW_BYTES])
        return self._numbers[before * ROW_NUMBERS + 2 :: ROW_NUMBERS]

    def rows(self) -> Iterable[Row]:
        """Everything read so far."""
        columns = [self._numbers[column::ROW_NUMBERS] for column in range(ROW_NUMBERS)]
        return map(Row._make, zip(*columns, strict=True))

    def partitions(self) -> set[int]:
        """Return the partitions from which the member received records."""
        return set(self._numbers[0::ROW_NUMBERS])


def merge(files: Iterable[DeliveryFile]) -> Deliveries:
    """Merge all deliveries by the time of their polls. This keeps each partition in reading order,
    even if it moved from one member to the other."""
    rows = [row for file in files for row in file.rows()]
    rows.sort(key=lambda row: row.polled_ns)
    out = Deliveries()
    for row in rows:
        out.add(Delivery(row.partition, row.offset, row.record_id, row.fingerprint))
    return out
