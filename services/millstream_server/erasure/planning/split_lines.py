"""Groups the pieces of split lines into portions that fit into memory, and judges the lines.

A long line is stored as several records, its *pieces*, and the text to erase may lie across two of
them. A worker therefore joins the pieces. If a line of the pieces A, B, C and D is too long for
that, it is examined in *windows* that overlap by one piece, such as ABC and CD. A term holds if it
matches any window, and a matching line is erased with all its pieces. A window is not valid
JSON, so the plan names each such line whose fields could have changed the result.
"""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from millstream_server.erasure.planning.scanned_offsets import bridged
from millstream_server.search.language.erasure_query import ErasureQuery, Reach
from millstream_server.storage.model.erased_offsets import ErasedRun
from millstream_server.storage.model.offset_ranges import OffsetRange

#: A longer line is examined in overlapping windows, so its JSON cannot be parsed.
PORTION_BYTES_MAX = 16 * 1024 * 1024
# The pieces of a line may have different timestamps. They are sought this far beyond a time range.
_NEARBY_OFFSETS = 100_000


class PieceLocation(NamedTuple):
    """The place of a piece. Pieces sort in the order of their line."""

    offset: int
    leader_epoch: int
    split_id: str
    size_bytes: int


#: Consecutive pieces of one line.
Window = list[PieceLocation]


def nearby_offsets(pieces: Iterable[PieceLocation]) -> list[OffsetRange]:
    """Return the offsets at which the lines of some pieces may have further pieces."""
    return bridged(
        OffsetRange(max(0, piece.offset - _NEARBY_OFFSETS), piece.offset + _NEARBY_OFFSETS)
        for piece in pieces
    )


class SplitLines:
    """The split lines of one partition, and the terms of a query that match each of them."""

    def __init__(self, query: ErasureQuery, pieces: Iterable[PieceLocation]) -> None:
        self._query = query
        self._lines: dict[str, list[PieceLocation]] = {}
        for piece in sorted(set(pieces)):
            self._lines.setdefault(piece.split_id, []).append(piece)
        self._reaches: dict[str, bytes] = {}
        # The ids of the lines with more than one window.
        self._unparsed: set[str] = set()

    def portions(self, bytes_max: int = PORTION_BYTES_MAX) -> Iterator[list[Window]]:
        """Yield the windows of all lines, as many at a time as fit into ``bytes_max``."""
        portion: list[Window] = []
        portion_bytes = 0
        for pieces in self._lines.values():
            for window in _windows(pieces, bytes_max):
                size_bytes = sum(piece.size_bytes for piece in window)
                if portion and portion_bytes + size_bytes > bytes_max:
                    yield portion
                    portion = []
                    portion_bytes = 0
                portion.append(window)
                portion_bytes += size_bytes
        if portion:
            yield portion

    def add_reaches(self, split_id: str, reaches: bytes) -> None:
        """Add the result of ``ErasureQuery.reaches_in`` for one window of a line."""
        if split_id in self._reaches:
            self._unparsed.add(split_id)
        earlier = self._reaches.get(split_id, reaches)
        self._reaches[split_id] = bytes(map(min, earlier, reaches))

    def matching(self, reach: Reach) -> list[list[PieceLocation]]:
        """Return the pieces of each line that matches within a reach."""
        return [
            self._lines[split_id]
            for split_id, reaches in self._reaches.items()
            if self._query.holds_for(reaches, reach)
        ]

    def in_other_case(self) -> list[list[PieceLocation]]:
        """Return the pieces of each line that only its letter case keeps from matching."""
        query = self._query
        return [
            self._lines[split_id]
            for split_id, reaches in self._reaches.items()
            if query.holds_in_any_case(reaches) and not query.holds_for(reaches, Reach.ANYWHERE)
        ]

    def doubtful_offsets(self) -> list[int]:
        """Return the first offset of each line that ``matching`` may have misjudged."""
        return sorted(
            self._lines[split_id][0].offset
            for split_id in self._unparsed
            if self._query.depends_on_fields(self._reaches[split_id])
        )


def runs_of(lines: Iterable[Iterable[PieceLocation]]) -> list[ErasedRun]:
    """Return the records of some lines."""
    return [
        ErasedRun(piece.offset, piece.offset + 1, piece.leader_epoch)
        for pieces in lines
        for piece in pieces
    ]


def _windows(pieces: list[PieceLocation], bytes_max: int) -> Iterator[Window]:
    """Each window begins with the last piece of the one before, so every cut is within a window."""
    window: Window = []
    size_bytes = 0
    for piece in pieces:
        if len(window) > 1 and size_bytes + piece.size_bytes > bytes_max:
            yield window
            window = window[-1:]
            size_bytes = window[0].size_bytes
        window.append(piece)
        size_bytes += piece.size_bytes
    yield window
