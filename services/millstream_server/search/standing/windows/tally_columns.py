"""Writes and reads the columns in which a scan returns the tallies of a query."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice, repeat

from millstream_protocol.v1.standing_scan_pb2 import TallyColumns
from millstream_server.search.standing.windows.model import NO_SHIFTS, TimeShifts


def append_tally(
    columns: TallyColumns,
    *,
    labels: Sequence[str],
    count: int,
    first_ms: int,
    partial: bytes,
    newest_ms: Sequence[int],
    newest_offsets: Sequence[int],
) -> None:
    """Add a single tally."""
    columns.labels.extend(labels)
    columns.counts.append(count)
    columns.first_ms.append(first_ms)
    columns.partials.append(partial)
    columns.newest_counts.append(len(newest_ms))
    columns.newest_ms.extend(newest_ms)
    columns.newest_offsets.extend(newest_offsets)


def shifts_of(columns: TallyColumns) -> TimeShifts:
    """Return the bounds for the lines of all tallies."""
    return NO_SHIFTS.joined(TimeShifts(columns.counted_later_ms, columns.counted_earlier_ms))


def add_shifts(columns: TallyColumns, shifts: TimeShifts) -> None:
    """Widen the bounds for further lines."""
    joined = shifts_of(columns).joined(shifts)
    columns.counted_later_ms = joined.later_ms
    columns.counted_earlier_ms = joined.earlier_ms


def labels_by_tally(columns: TallyColumns) -> Iterator[tuple[str, ...]]:
    """Yield the labels of each tally."""
    labels = columns.labels[:]
    if not labels:
        return repeat((), len(columns.counts))
    width = len(labels) // len(columns.counts)
    return zip(*(labels[index::width] for index in range(width)), strict=True)


def newest_by_tally[T](columns: TallyColumns, entries: Iterable[T]) -> Iterator[list[T]]:
    """Divide the entries for the newest lines of all tallies into a list for each tally."""
    rest = iter(entries)
    return (list(islice(rest, count)) for count in columns.newest_counts[:])
