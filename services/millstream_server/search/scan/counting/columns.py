"""Counts lines by their columns or summaries, with the same results as ``GroupCounter``. No I/O."""

from collections.abc import Callable, Collection, Iterable
from decimal import Decimal
from functools import cached_property
from itertools import compress, repeat
from typing import NamedTuple

import numpy as np

from millstream.v1.search_service_pb2 import SearchCounting
from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.table import Cells, FieldTable, Integers, group_rows
from millstream_server.logs.derived_fields.fields import SIZE_FIELD, derived_field
from millstream_server.logs.fields.bulk.origins import label_fields
from millstream_server.logs.fields.extraction.names import KEY
from millstream_server.logs.fields.loki.streams import LABEL_OR_METADATA_PREFIX, PUSHED_FIELD
from millstream_server.sealing.columns.summaries import CountSummaries
from millstream_server.search.scan.counting.bulk import add_counts, labels_for, other_notations
from millstream_server.search.scan.counting.counter import (
    FineBorders,
    Group,
    GroupCounts,
    bucket_start_ms,
)
from millstream_server.search.scan.counting.exact_cells import needs_exact_label, values_in
from millstream_server.search.statistics.columns import partials_of
from millstream_server.search.statistics.field_values import FieldValues
from millstream_server.search.statistics.partial import PartialStatistics, plan_for
from millstream_server.search.terms.term import Term

# From this magnitude on, the difference of two times may not fit into 64 bits.
_OVERFLOW_MS = 1 << 62


class CountedFields(NamedTuple):
    """The fields that a count reads."""

    names: list[str]
    #: Those of which it only needs numbers.
    as_numbers: set[str]


def counted_fields(count: SearchCounting) -> CountedFields:
    """Return the fields of a count and of its statistics."""
    plan = plan_for(*count.statistics)
    measured = list(dict.fromkeys(each.field.name for each in plan.inputs))
    as_cells = {*count.fields, *(each.field.name for each in plan.inputs if each.is_distinct)}
    return CountedFields([*count.fields, *measured], set(measured) - as_cells)


def needs_occurrences(name: str, cells: Cells, as_numbers: Collection[str]) -> Booleans:
    """Return the rows that a count cannot take from their cells. The group of 7.0 depends on
    whether that is a JSON number, which a cell does not show."""
    is_open = cells.irregular()
    if name not in as_numbers and has_occurrences(name):
        codes = other_notations(values_in(cells.distinct))
        if codes:
            is_open |= np.isin(cells.codes, codes)
    return is_open


def has_occurrences(name: str) -> bool:
    """False for a label or a derived field, whose value is always a text."""
    return not label_fields([name]) and derived_field(name) is None


def has_summarized_statistics(count: SearchCounting) -> bool:
    """True if a count has no statistics except those that follow from the total of ``@bytes``."""
    return all(
        statistic.function in ("sum", "avg") and statistic.field == SIZE_FIELD.name
        for statistic in plan_for(*count.statistics).statistics
    )


def count_summaries(
    summaries: CountSummaries,
    wanted: Booleans,
    query: Term | None,
    count: SearchCounting,
    times_ms: range,
    borders: FineBorders | None = None,
) -> tuple[GroupCounts, Booleans]:
    """Count the matching lines of those wanted row groups whose summaries suffice. Also returns
    these row groups. The count must pass ``has_summarized_statistics``."""
    first_ms = summaries.first_ms
    last_ms = summaries.last_ms
    row_groups = summaries.row_groups
    overlaps = (last_ms >= times_ms.start) & (first_ms < times_ms.stop)
    grouping = SearchCounting(fields=count.fields)
    countable, possible = countable_rows(summaries.table, overlaps, query, grouping)
    if count.statistics:
        countable &= summaries.value_bytes >= 0
    countable &= (first_ms >= times_ms.start) & (last_ms < times_ms.stop)
    if count.interval_ms:
        countable &= _buckets(first_ms, count) == _buckets(last_ms, count)
    if borders:
        is_unsure = at_borders(first_ms, count)
        if not borders.nanos:  # Only a pushed line can have no nanoseconds.
            is_unsure &= summaries.table.test(PUSHED_FIELD, lambda cell: cell.exists).possible
        countable &= ~is_unsure
    done = wanted.copy()
    done[row_groups[possible & ~countable]] = False
    countable &= done[row_groups]
    if not countable.any():
        return GroupCounts(), done
    counts = groups_of(summaries.table, countable, first_ms, summaries.counts, count)
    if count.statistics:
        sizes = groups_of(summaries.table, countable, first_ms, summaries.value_bytes, count)
        partials = [
            (group, PartialStatistics([FieldValues(Decimal(sizes[group]), None, None, used=lines)]))
            for group, lines in counts.items()
        ]
        counts.partials = lambda is_wanted: (pair for pair in partials if is_wanted(pair[0]))
    return counts, done


def countable_rows(
    table: FieldTable, wanted: Booleans, query: Term | None, count: SearchCounting
) -> tuple[Booleans, Booleans]:
    """Return the wanted rows that match and whose labels are known, and those that may match. If
    the count has fields, no wanted row may stand for an event."""
    certain, possible = (wanted, wanted) if query is None else query.decide(table)
    countable = wanted & certain
    names, as_numbers = counted_fields(count)
    for name in names:
        cells = table.cells(name)
        countable &= ~needs_occurrences(name, cells, as_numbers)
        if name not in as_numbers and not label_fields([name]):
            is_exact = wanted if name == KEY else None
            countable &= ~needs_exact_label(cells, is_exact, np.zeros(table.row_count, bool))
    return countable, wanted & possible


def groups_of(
    table: FieldTable,
    counted: Booleans,
    sort_ms: Integers | None,
    weights: Integers | None,
    count: SearchCounting,
) -> GroupCounts:
    """Count some countable rows. With ``weights``, which exclude statistics, each row stands for
    that many lines."""
    return GroupedRows(table, np.flatnonzero(counted), sort_ms, count).counted(weights)


class GroupedRows:
    """Countable rows, divided into the groups of a count by their columns."""

    def __init__(
        self, table: FieldTable, rows: Integers, sort_ms: Integers | None, count: SearchCounting
    ) -> None:
        """The rows must be ascending. Only a count with an interval needs ``sort_ms``."""
        self._table = table
        self._sort_ms = sort_ms
        self._count = count
        self._columns = [table.cells(field) for field in count.fields]
        own = slice(None) if len(rows) == table.row_count else rows
        keys = [cells.codes[own] for cells in self._columns]
        if count.interval_ms:
            assert sort_ms is not None
            keys.append(_buckets(sort_ms[own], count))
        self.rows = rows
        #: For each of ``rows``, the index of its group in ``groups``.
        self.group_indexes, examples = group_rows(len(rows), keys)
        # One row of each group.
        self._examples = rows[examples]
        self.group_count = len(examples)

    @cached_property
    def groups(self) -> list[Group]:
        """The bucket and the labels of each group. Different cells can have the same label, so a
        group may occur more than once."""
        values = zip(*self.labels, strict=True) if self.labels else repeat((), self.group_count)
        return list(zip(self._bucket_starts_ms(), values, strict=True))

    @property
    def label_length_max(self) -> int:
        """The length of the longest label."""
        return max((max(map(len, labels), default=0) for labels in self.labels), default=0)

    @cached_property
    def labels(self) -> list[list[str]]:
        """The label of each group, for each field."""
        return [
            _labels_at(cells, self._examples, exact=field.startswith(LABEL_OR_METADATA_PREFIX))
            for field, cells in zip(self._count.fields, self._columns, strict=True)
        ]

    def _bucket_starts_ms(self) -> list[int | None]:
        count = self._count
        if not count.interval_ms or self._sort_ms is None:
            return [None] * self.group_count
        times_ms = self._sort_ms[self._examples]
        interval_ms = count.interval_ms
        shift_ms = count.origin_ms % interval_ms
        if max(interval_ms, -int(times_ms.min(initial=0))) >= _OVERFLOW_MS:
            return [bucket_start_ms(each, interval_ms, shift_ms) for each in times_ms.tolist()]
        starts_ms: list[int | None] = (times_ms - (times_ms - shift_ms) % interval_ms).tolist()
        return starts_ms

    def counted(self, weights: Integers | None = None) -> GroupCounts:
        """Return the counts. With ``weights``, each row stands for that many lines."""
        own_weights = None if weights is None else weights.take(self.rows)
        totals = np.bincount(self.group_indexes, own_weights).astype(np.int64).tolist()
        counts = GroupCounts()
        dict.update(counts, zip(self.groups, totals, strict=True))
        if len(counts) < self.group_count:  # Some cells have the same label.
            counts.clear()
            add_counts(counts, self.groups, totals)
        if self._count.statistics and counts:
            counts.partials = self._partials
        return counts

    def _partials(
        self, is_wanted: Callable[[Group], bool]
    ) -> Iterable[tuple[Group, PartialStatistics]]:
        rows = self.rows
        indexes = self.group_indexes
        groups = self.groups
        wanted = list(map(is_wanted, groups))
        if not all(wanted):
            kept = np.array(wanted).take(indexes)
            rows = rows[kept]
            indexes = (np.cumsum(wanted) - 1).take(indexes[kept])
            groups = list(compress(groups, wanted))
        plan = plan_for(*self._count.statistics)
        return zip(groups, partials_of(plan, self._table, rows, indexes, len(groups)), strict=True)


def _labels_at(cells: Cells, rows: Integers, *, exact: bool) -> list[str]:
    """Return the labels of some regular rows. Long ones are abbreviated, unless ``exact``."""
    has_repeats = len(cells.distinct) < len(rows)
    values = values_in(cells.distinct if has_repeats else cells.at(rows))
    labels = values if exact else labels_for(values)
    return [labels[code] for code in cells.codes[rows].tolist()] if has_repeats else labels


def at_borders(times_ms: Integers, count: SearchCounting) -> Booleans:
    """Return the times that are the first millisecond of their bucket."""
    is_first: Booleans = times_ms % count.interval_ms == count.origin_ms % count.interval_ms
    return is_first


def _buckets(times_ms: Integers, count: SearchCounting) -> Integers:
    """Return a number for the bucket of each time. Subtracting the origin could overflow."""
    if count.interval_ms >= _OVERFLOW_MS:
        return np.array((times_ms.astype(object) - count.origin_ms) // count.interval_ms, np.int64)
    buckets = times_ms // count.interval_ms
    shift_ms = count.origin_ms % count.interval_ms
    if shift_ms:
        buckets -= times_ms - buckets * count.interval_ms < shift_ms
    return buckets
