"""Names of segments, and which of them count.

::

    <base offset>                       as it was appended
    <base offset>-<end offset>-<round>  compacted, from all segments in that range

A compacted segment has a name of its own, so that one rename puts it in place of several others:
from then on these no longer count, even if a crash comes before they are removed. Rounds tell apart
the results of several compactions.
"""

from collections.abc import Iterable
from typing import NamedTuple


class SegmentName(NamedTuple):
    """The name of a segment without suffix. ``end_offset`` and ``round`` are 0 unless it was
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
        """As it is in file names: offsets with 20 digits, so that names sort by offset."""
        if not self.round:
            return f"{self.base_offset:020d}"
        return f"{self.base_offset:020d}-{self.end_offset:020d}-{self.round}"

    @classmethod
    def parse(cls, stem: str) -> "SegmentName | None":
        """The name that ``stem`` stands for; None if it is no segment's."""
        parts = stem.split("-")
        if len(parts) not in (1, 3) or not all(map(str.isdecimal, parts)):
            return None
        return cls(*map(int, parts))


def in_use(names: Iterable[SegmentName]) -> tuple[list[SegmentName], list[SegmentName]]:
    """(the segments of a log in offset order, those that were replaced by compaction)."""
    current: list[SegmentName] = []
    replaced: list[SegmentName] = []
    end_offset = -1
    # Compaction replaces whole segments, so what replaces one begins at its base or before it.
    for name in sorted(names, key=lambda one: (one.base_offset, -one.round)):
        if name.base_offset < end_offset:
            replaced.append(name)
        else:
            current.append(name)
            end_offset = name.end_offset
    return current, replaced
