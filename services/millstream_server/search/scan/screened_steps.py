"""Joins consecutive steps of a source in which screening has left few rows. No I/O.

A step with few candidates *waits* for the next ones. They are passed on as one step with a
``JoinedBlock`` when they are numerous enough, when another kind of step follows, or when the time
of the scan is used up.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import NamedTuple

from millstream_server.search.scan.joined_block import JoinedBlock
from millstream_server.search.scan.selected_rows import SelectedRows
from millstream_server.search.scan.source import SourceStep

# The blocks that wait stay in memory, and their values may still have to be read.
_JOINED_BLOCKS_MAX = 6
# With this many rows, the fixed cost of the bulk parser no longer matters.
_ENOUGH_ROWS = 1500
# The parsed lines of a joined block are not cached, so it takes only a small share of a block.
_BYTES_PER_FEW_ROWS = 1024


class ScreenedStep(NamedTuple):
    """A step, and those of its rows that may match."""

    step: SourceStep
    #: None if there are no such rows.
    rows: SelectedRows | None

    @property
    def can_wait(self) -> bool:
        """True if joining the step with others would save work."""
        step = self.step
        if step.counts is not None or step.undecodable or step.needs_no_lines:
            return False
        rows_max = min(_ENOUGH_ROWS, step.size_bytes // _BYTES_PER_FEW_ROWS)
        return self.rows is None or len(self.rows) <= rows_max


def joined_steps(
    steps: Iterable[ScreenedStep], is_late: Callable[[], bool]
) -> Iterator[ScreenedStep]:
    """Yield steps that cover the same offsets in the same direction."""
    waiting: list[ScreenedStep] = []
    for screened in steps:
        if not screened.can_wait:
            if waiting:
                if screened.rows is not None:  # The scan may stop before it reaches this block.
                    screened.rows.block.keep()
                yield _joined(waiting)
                waiting = []
            yield screened
            continue
        # A block without candidates need not stay in memory.
        waiting.append(screened._replace(step=screened.step._replace(block=None)))
        sizes = [len(rows) for _, rows in waiting if rows is not None]
        is_complete = len(sizes) >= _JOINED_BLOCKS_MAX or sum(sizes) >= _ENOUGH_ROWS
        if not sizes or is_complete or is_late():
            yield _joined(waiting)
            waiting = []
    if waiting:
        yield _joined(waiting)


def _joined(waiting: Sequence[ScreenedStep]) -> ScreenedStep:
    ascending = sorted(waiting, key=lambda each: each.step.offsets.start)
    offsets = range(ascending[0].step.offsets.start, ascending[-1].step.offsets.stop)
    step = SourceStep(offsets, sum(each.step.size_bytes for each in waiting))
    parts = [rows for _, rows in ascending if rows is not None]
    if len(parts) <= 1:
        return ScreenedStep(step, parts[0] if parts else None)
    block = JoinedBlock(parts)
    return ScreenedStep(step, SelectedRows(block, block.all_rows(), parts[0].context))
