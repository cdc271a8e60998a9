"""Counts the records that name a schema, but cannot be decoded. No I/O.

A search may scan an offset several times, in chunks that overlap. Each scan therefore returns the
offsets of such records as bitmaps, and only their union is counted.
"""

import re
from typing import NamedTuple

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.runtime.text.code_spans import as_code
from millstream_server.search.scan.messages import BITMAP_OFFSETS

_WARNING = re.compile(r"[\d,]+ records? could not be decoded")


class UnreadableRecord(NamedTuple):
    """The place of a record, and why it cannot be decoded."""

    topic: str
    partition: int
    offset: int
    reason: str

    def __str__(self) -> str:
        place = as_code(f"{self.topic}:{self.partition}@{self.offset}")
        return f"{place}: {self.reason.removesuffix('.')}"


class UnreadableTally:
    """The unreadable records that some scans have met."""

    def __init__(self) -> None:
        self._bitmaps: dict[tuple[str, int, int], int] = {}
        self._first: UnreadableRecord | None = None
        self.count = 0

    def add(self, topic: str, partition: int, found: pb.UnreadableRecords) -> None:
        """Add the result of a scan."""
        if not found.bitmaps:
            return
        bitmaps = {key: int.from_bytes(bits, "little") for key, bits in found.bitmaps.items()}
        number, bits = min(bitmaps.items())
        offset = number * BITMAP_OFFSETS + (bits & -bits).bit_length() - 1
        first = UnreadableRecord(topic, partition, offset, found.reason)
        self._first = min(first, self._first or first)
        for number, bits in bitmaps.items():
            known = self._bitmaps.get((topic, partition, number), 0)
            self.count += (bits & ~known).bit_count()
            self._bitmaps[topic, partition, number] = bits | known

    @property
    def first(self) -> str:
        """The place of the first record, and the reason. Empty if there is none."""
        return "" if self._first is None else str(self._first)

    def warnings(self) -> list[str]:
        """Return the warning of a search, if there are such records."""
        return [] if self._first is None else [unreadable_warning(self.count, self._first)]


def unreadable_warning(count: int, first: UnreadableRecord) -> str:
    """Return the warning about some unreadable records."""
    if count == 1:
        return f"1 record could not be decoded, and was read as bytes. It is {first}."
    return f"{count:,} records could not be decoded, and were read as bytes. The first is {first}."


def is_unreadable_warning(text: str) -> bool:
    """True for the result of ``unreadable_warning``."""
    return _WARNING.match(text) is not None
