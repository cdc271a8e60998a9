"""Segment file names, and the rule that decides which segments belong to the log.

::

    <base offset>                                           written by appends
    <base offset>-<end offset>-<round>                      rewritten, as by compaction
    <base offset>-<end offset>-<round>-<record bytes>-<id>  sealed

A rewritten segment has its own kind of name, so that a single rename replaces several segments.
From then on the old segments are obsolete, even if a crash prevents their deletion. The round
number distinguishes the results of successive rewrites.

A sealed segment's name includes the size of its records, so that opening a log reads none of its
files. The id is random, so a name never refers to other content, not even after a truncation or a
repair. Caches can therefore use a path as their key.
"""

import re
from collections.abc import Collection, Iterable
from typing import NamedTuple

OUTLINE_SUFFIX = ".outline"
PARQUET_SUFFIX = ".parquet"
SEARCH_INDEX_SUFFIX = ".search"
SEAL_ID_BYTES = 6
_STEM = re.compile(r"(\d+)(?:-(\d+)-(\d+)(?:-(\d+)-([0-9a-f]{12}))?)?")


class SegmentName(NamedTuple):
    """A segment's name without its suffix. The parts that the name lacks are 0 or empty."""

    base_offset: int
    end_offset: int = 0
    round: int = 0
    record_bytes: int = 0
    seal_id: str = ""

    @property
    def is_compacted(self) -> bool:
        """True for a rewritten segment that is not sealed."""
        return self.round > 0 and not self.seal_id

    @property
    def is_sealed(self) -> bool:
        """True for a sealed segment."""
        return bool(self.seal_id)

    @property
    def stem(self) -> str:
        """The file name without its suffix. Offsets have 20 digits, so that names sort by
        offset."""
        if not self.round:
            return f"{self.base_offset:020d}"
        stem = f"{self.base_offset:020d}-{self.end_offset:020d}-{self.round}"
        return f"{stem}-{self.record_bytes}-{self.seal_id}" if self.seal_id else stem

    @classmethod
    def parse(cls, stem: str) -> "SegmentName | None":
        """Parse a file name without its suffix. Returns None if it is not the name of a segment."""
        found = _STEM.fullmatch(stem)
        if found is None:
            return None
        base, end, number, record_bytes = map(int, found.groups("0")[:4])
        return cls(base, end, number, record_bytes, found[5] or "")


def names_with(suffix: str, file_names: Iterable[str]) -> list[SegmentName]:
    """Return the segment names of the files that have a suffix."""
    stems = (name.removesuffix(suffix) for name in file_names if name.endswith(suffix))
    return [name for stem in stems if (name := SegmentName.parse(stem)) is not None]


def parquet_name(outline: SegmentName, file_names: Collection[str]) -> SegmentName:
    """Return the name of an outline's Parquet file and search index, given the files of its folder.
    It is the outline's own name, unless a truncation has lowered the outline's end offset."""
    if outline.stem + PARQUET_SUFFIX not in file_names:
        for name in names_with(PARQUET_SUFFIX, file_names):
            if name._replace(end_offset=outline.end_offset) == outline:
                return name
    return outline


def in_use(names: Iterable[SegmentName]) -> tuple[list[SegmentName], list[SegmentName]]:
    """Return the log's current segments in offset order, and the segments that a rewrite replaced.
    Of two segments that overlap, the one with the higher round is current."""
    current: list[SegmentName] = []
    replaced: list[SegmentName] = []
    for name in sorted(names, key=lambda name: (name.base_offset, -name.round)):
        if not current or name.base_offset >= current[-1].end_offset:
            current.append(name)
        elif name.round > current[-1].round:  # It is the remainder of a trimmed segment.
            replaced.append(current[-1])
            current[-1] = name
        else:
            replaced.append(name)
    return current, replaced
