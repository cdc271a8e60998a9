"""Counts lines without stored columns, by extracting columns from many at once. No I/O.

``BulkCounts`` stands between a source and a scan. It reads a *window* of candidates ahead, and
passes on only those that the scan must parse. It counts the others once the scan is beyond them, so
the scan can still stop at any record. In a count by level, for example, the scan parses only the
lines of a window that are not plain JSON, and its last line.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING

from millstream_server.search.scan.collectors import GroupCollector
from millstream_server.search.scan.probes import Probes
from millstream_server.search.scan.source import Block, Candidate, Decode, Selection

if TYPE_CHECKING:
    from millstream_server.search.scan.bulk_window import CountWindow

_WINDOW_LINES = 2048
# Fewer lines are parsed faster one by one.
_WINDOW_LINES_MIN = 64


class BulkCounts:
    """Adds to the counts of one scan. Call ``finish`` when the scan stops."""

    def __init__(self, selection: Selection, counts: GroupCollector, probes: Probes) -> None:
        self._selection = selection
        self._counts = counts
        self._probes = probes
        self._is_useful = True
        self._window: CountWindow | None = None
        # The number of the window's lines that the scan has passed.
        self._passed = 0

    def blocks(
        self, blocks: Iterable[tuple[int, Decode]], is_late: Callable[[], bool]
    ) -> Iterator[tuple[int, Decode]]:
        """Yield blocks without the lines that this object counts. A decoder may be called twice."""
        candidates: list[Candidate] = []
        ends: dict[int, int] = {}
        for index, decode in blocks:
            rest = self._read_ahead(decode, candidates) if self._is_useful else decode
            if rest is None:
                ends[index] = len(candidates)
            if ends and (rest or len(candidates) >= _WINDOW_LINES or is_late()):
                yield from self._small_blocks(candidates, ends)
                candidates = []
                ends = {}
            if rest:
                yield index, rest
        yield from self._small_blocks(candidates, ends)

    def finish(self) -> None:
        """Count the lines of the current window that the scan has passed."""
        if self._window is not None:
            self._counts.add_groups(self._window.groups_before(self._passed))
        self._window = None
        self._passed = 0

    def _read_ahead(self, decode: Decode, candidates: list[Candidate]) -> Decode | None:
        """Append the candidates of a block, or else return a decoder for the scan."""
        try:
            block = decode()
            if block is None:
                return None
            if block.record_count > _WINDOW_LINES or block.count_others:
                return partial(block._replace, candidates=self._own_windows(block.candidates))
            candidates += list(block.candidates)
        except ValueError:  # The scan will meet the same error, and report it.
            return decode
        return None

    def _small_blocks(
        self, candidates: list[Candidate], ends: dict[int, int]
    ) -> Iterator[tuple[int, Decode]]:
        """Yield the blocks of a window that have lines to parse, and its last block. ``ends`` has
        the position after each block's candidates."""
        rows = self._open(candidates)
        first = 0
        last_index = next(reversed(ends), None)
        for index, end in ends.items():
            stop = bisect_left(rows, end)
            if stop > first or index == last_index:
                passed_on = self._pass_on(candidates, rows[first:stop], end)
                yield index, partial(Block, stop - first, passed_on)
                first = stop

    def _own_windows(self, candidates: Iterator[Candidate]) -> Iterator[Candidate]:
        while self._is_useful:
            window: list[Candidate] = []
            try:
                window += islice(candidates, _WINDOW_LINES)
            except ValueError:
                yield from window
                raise
            if not window:
                return
            yield from self._pass_on(window, self._open(window), len(window))
        yield from candidates

    def _open(self, candidates: list[Candidate]) -> Sequence[int]:
        """Begin a window, and return the positions of the lines that the scan must parse."""
        self.finish()
        if len(candidates) < _WINDOW_LINES_MIN:
            return range(len(candidates))
        # A worker that only searches need not load numpy.
        from millstream_server.search.scan.bulk_window import CountWindow

        probes = self._probes.pending.values()
        self._window = CountWindow(candidates, self._selection, probes)
        # The lines may not be JSON, or the query may have words.
        self._is_useful = 4 * len(self._window.left) < 3 * len(candidates)
        return self._window.left

    def _pass_on(
        self, candidates: list[Candidate], rows: Sequence[int], end: int
    ) -> Iterator[Candidate]:
        for row in rows:
            self._passed = row
            if self._window is not None and row == self._window.left[-1]:
                self.finish()
            yield candidates[row]
        self._passed = end
