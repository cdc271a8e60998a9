"""Segment file names, and the rule that decides which segments belong to the log.

::

    <base offset>                       a segment that was written by appends
    <base offset>-<end offset>-<round>  the result of compacting all segments in that range

A compacted segment has its own kind of name, so that a single rename replaces several segments.
From then on the old segments are obsolete, even if a crash prevents their deletion. The round
number distinguishes the results of successive compactions.
"""

from collections.abc import Iterable
from typing import NamedTuple


class SegmentName(NamedTuple):
    """A segment's name without its suffix. ``end_offset`` and ``round`` are 0 unless the segment is
    compacted."""

    base_offset: int
    end_offset: int = 0
    round: int = 0

    @property
    def is_compacted(self) -> bool:
        """True for the result of a compaction."""
        return self.round > 0

    @property
    def stem(self) -> str:
        """The file name without its suffix. Offsets have 20 digits, so that names sort by
        offset."""
        if not self.round:
            return f"{self.base_offset:020d}"
        return f"{self.base_offset:020d}-{self.end_offset:020d}-{self.round}"

    @classmethod
    def parse(cls, stem: str) -> "SegmentName | None":
        """Parse a file name without its suffix. Returns None if it is not the name of a segment."""
        parts = stem.split("-")
        if len(parts) not in (1, 3) or not all(map(str.isdecimal, parts)):
            return None
        return cls(*map(int, parts))


def in_use(names: Iterable[SegmentName]) -> tuple[list[SegmentName], list[SegmentName]]:
    """Return the log's current segments in offset order, and the segments that compaction
    replaced."""
    current: list[SegmentName] = []
    replaced: list[SegmentName] = []
    end_offset = -1
    # Compaction replaces whole segments, so a replacement begins at or below their base offsets.
    for name in sorted(names, key=lambda name: (name.base_offset, -name.round)):
        if name.base_offset < end_offset:
            replaced.append(name)
        else:
            current.append(name)
            end_offset = name.end_offset
    return current, replaced
