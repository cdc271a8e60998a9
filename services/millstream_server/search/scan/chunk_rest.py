"""Describes the part of a chunk that a scan has not reached, as new chunks. No I/O."""

from bisect import bisect_left, bisect_right
from collections.abc import Callable
from itertools import pairwise

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.search.scan.source import RecordSource, overlap

# The rest of a chunk is divided, so that later scans read little more than they need.
_PIECES_MAX = 4
# The last scan of a piece is a short one, so a piece should be long enough for this many scans.
_SCANS_PER_PIECE = 3


class ChunkRest:
    """The offsets of a chunk beyond a border, in the direction of the scan."""

    def __init__(self, source: RecordSource, chunk: range, border: int, *, backwards: bool) -> None:
        self._source = source
        self._chunk = chunk
        self._backwards = backwards
        rest = range(chunk.start, border) if backwards else range(border, chunk.stop)
        self.offsets = overlap(rest, chunk)
        parts = range(source.part_count)
        first = bisect_right(parts, self.offsets.start, key=lambda part: self._of(part).stop)
        end = bisect_left(parts, self.offsets.stop, key=lambda part: self._of(part).start)
        self._parts = parts[first:end] if self.offsets else range(0)

    def bound_ms(self, is_late: Callable[[], bool]) -> int | None:
        """Return a timestamp before which no match of the rest sorts, if that is known."""
        if not self._parts:
            return None
        return self._source.bound_ms(
            self._parts, self.offsets, backwards=self._backwards, is_late=is_late
        )

    def whole(self) -> list[range]:
        """Return the parts as one piece, if there are any."""
        return [self._parts] if self._parts else []

    def even_pieces(self) -> list[range]:
        """Divide the parts into pieces that several workers can scan."""
        scanned = max(1, len(self._chunk) - len(self.offsets))
        count = 1 + len(self.offsets) // (_SCANS_PER_PIECE * scanned)
        count = min(count, len(self._parts), _PIECES_MAX)
        return self._pieces(
            [len(self._parts) * piece // max(1, count) for piece in range(count + 1)]
        )

    def near_pieces(self) -> list[range]:
        """Divide the parts for a search that probably needs only the nearest of them."""
        count = len(self._parts)
        step = max(1, self._source.part_count - count)
        near = [*range(0, count, step)[:_PIECES_MAX], count]
        return self._pieces([count - border for border in near[::-1]] if self._backwards else near)

    def span(self, piece: range, is_late: Callable[[], bool] | None) -> pb.RemainingSpan:
        """Return the chunk for a piece. It gets a bound if ``is_late`` limits the time for that."""
        offsets = overlap(self._source.offsets(piece), self.offsets)
        bound_ms = None
        if is_late is not None:
            bound_ms = self._source.bound_ms(
                piece, offsets, backwards=self._backwards, is_late=is_late
            )
        return pb.RemainingSpan(
            start_offset=offsets.start,
            end_offset=offsets.stop,
            size_bytes=self._source.size_bytes(piece, offsets),
            bound_ms=bound_ms,
        )

    def _pieces(self, borders: list[int]) -> list[range]:
        return [self._parts[low:high] for low, high in pairwise(borders)]

    def _of(self, part: int) -> range:
        return self._source.offsets(range(part, part + 1))
