"""Counts blocks of columns for one standing query, with the counter of a search.

The columns decide and group most rows, and only the other rows need their lines. In addition to a
count, an alert needs the time of each group's first line and the offsets of its newest lines.

Lines are examined from the last to the first. A query that runs out of time or finds too many
groups stops at a row, and leaves the earlier rows to a scan of its own.
"""

import time
from collections import defaultdict
from collections.abc import Iterator
from functools import lru_cache
from itertools import pairwise

import numpy as np

from millstream._search.deep_json import DEPTH_MAX
from millstream.v1.search_service_pb2 import SearchCounting
from millstream_protocol.v1 import standing_scan_pb2 as pb
from millstream_server.logs.columns.cells import Mask
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.line.fields import LineField, ParsedLine
from millstream_server.search.results.standing.old_lines import AGE_MINUTES_MAX, OldLines
from millstream_server.search.scan.column_block import ColumnBlock
from millstream_server.search.scan.compiled import compiled
from millstream_server.search.scan.counting.columns import GroupedRows
from millstream_server.search.scan.counting.counter import Group, GroupCounter, LineLimits
from millstream_server.search.scan.messages import ScanFilter
from millstream_server.search.scan.probes import Probes
from millstream_server.search.standing.windows.grid import Tier, bucket_of
from millstream_server.search.standing.windows.model import SAMPLES_MAX
from millstream_server.search.statistics.partial import plan_for
from millstream_server.storage.batches.kafka_records import Fields

# The CPU time after which a query counts as slow.
_BUDGET_S = 0.03
_BUDGET_PER_ROW_S = 15e-6
# The tallies of some rows must fit into a response, however long their labels are.
_LABELS_MAX = 4000

# Every scan has all queries, so the small cache of searches would never have a hit.
_compiled = lru_cache(maxsize=2048)(compiled)
_field = lru_cache(maxsize=2048)(LineField)


#: For each group, the timestamps and offsets of some lines, including the first and the newest.
_Places = defaultdict[Group, list[tuple[int, int]]]


class QueryCount:
    """One query of a scan, which writes to its ``result``."""

    def __init__(self, asked: pb.StandingCount, topic: str, result: pb.StandingResult) -> None:
        """Raises ValueError if the query or its statistic is invalid."""
        self.result = result
        self.filter = ScanFilter(asked.query)
        self._topic = topic
        self._term, self._prefilter = _compiled(self.filter)
        self._fields = [_field(name) for name in asked.fields]
        self._by_signature = asked.by_signature
        self._statistics = [asked.statistic] if asked.statistic else []
        self._plan = plan_for(*self._statistics)
        self._tiers = [Tier(tier.start_ms, tier.width_ms) for tier in asked.tiers]
        self._tallies_max = _LABELS_MAX // max(1, len(self._fields) + 3 * asked.by_signature)
        self._counted_names = [*asked.fields, *self._plan.fields]
        conditions = self._term.conditions() if self._term else ()
        #: The fields whose columns save the parsing of lines.
        self.field_names = [*self._counted_names, *(each.field.name for each in conditions)]
        self._deadlines_s = 0.0, 0.0

    def add(self, rows: ColumnBlock, old_lines: OldLines, probes: Probes) -> None:
        """Count the rows of a block, or the last of them."""
        hits = rows.wanted & (rows.sort_ms >= self._tiers[0].start_ms)
        if self._term is not None:
            certain, possible = self._term.decide(rows)
            doubtful = hits & possible & ~certain
            hits &= certain
            if doubtful.any():
                self._match_lines(rows, doubtful, hits, probes)
        if not hits.any():
            return
        old = old_lines.among(hits)
        if old.any():
            hits &= ~old
            self._warn(
                f"Some lines of {self._topic} do not count, because their own time is more than "
                f"{AGE_MINUTES_MAX} minutes before their record's timestamp. Unless they were "
                "imported, check the clock and the time zone of their source."
            )
        self._count(rows, hits, probes)

    def _count(self, rows: ColumnBlock, hits: Mask, probes: Probes) -> None:
        """Count the hits of a block, and add their tallies to the result."""
        irregular = np.full(len(hits), self._by_signature)
        for name in self._counted_names:
            irregular |= rows.irregular(name)
        regular = (hits & ~irregular).nonzero()[0]
        limit = self._tallies_max
        if (
            len(regular) > limit
            and sum(each.group_count for each in self._grouped(rows, regular)) > limit
        ):
            self._stop_at(rows, regular[-limit], hits)
        counter = GroupCounter(self._fields, self._plan, LineLimits(limit))
        places: _Places = defaultdict(list)
        if (hits & irregular).any():
            self._count_lines(rows, hits & irregular, hits, probes, counter, places)
        for grouped in self._grouped(rows, regular[hits[regular]]):
            counter.add_groups(grouped.counted())
            _add_places(rows, grouped, places)
        self._write(counter, places)

    def _match_lines(self, rows: ColumnBlock, doubtful: Mask, hits: Mask, probes: Probes) -> None:
        """Add the doubtful rows that match to the hits."""
        assert self._term is not None
        matches = self._term.matches
        is_first = True
        for examined, (row, fields) in enumerate(rows.candidates(doubtful, self._prefilter)):
            line = self._line(rows, row, fields)
            if matches(line):
                hits[row] = True
                if is_first:
                    is_first = False
                    probes.try_on(line)
            if self._is_late(examined, rows):
                self._stop_at(rows, row, hits)
                return

    def _count_lines(
        self,
        rows: ColumnBlock,
        wanted: Mask,
        hits: Mask,
        probes: Probes,
        counter: GroupCounter,
        places: _Places,
    ) -> None:
        """Count the wanted rows by their lines."""
        for examined, (row, fields) in enumerate(rows.candidates(wanted, None)):
            line = self._line(rows, row, fields)
            if not examined:
                probes.try_on(line)
            last_labels: tuple[str, ...] = ()
            if self._by_signature:
                signature = rows.signature(row, line)
                last_labels = signature.level, signature.text
            time_ms = rows.sort_ms.item(row)
            offset = rows.offsets.item(row)
            for group in counter.add_line(
                bucket_of(time_ms, self._tiers), offset, line, last_labels
            ):
                places[group].append((time_ms, offset))
            if self._is_late(examined, rows) or len(places) >= self._tallies_max:
                self._stop_at(rows, row, hits)
                return

    def _grouped(self, rows: ColumnBlock, regular: Integers) -> Iterator[GroupedRows]:
        """Group some rows by their columns. Each tier is a count with its own interval."""
        for tier in reversed(self._tiers):
            if not len(regular):
                return
            is_in_tier = rows.sort_ms[regular] >= tier.start_ms
            if is_in_tier.any():
                counting = SearchCounting(
                    fields=[field.name for field in self._fields],
                    statistics=self._statistics,
                    interval_ms=tier.width_ms,
                )
                yield GroupedRows(rows.table, regular[is_in_tier], rows.sort_ms, counting)
                regular = regular[~is_in_tier]

    def _write(self, counter: GroupCounter, places: _Places) -> None:
        if counter.rejection:
            self.result.loss = counter.rejection
        for group, count in counter.counts.items():
            _, labels = group
            times_ms, offsets = zip(*sorted(places[group]), strict=True)
            partial = counter.partials.get(group)
            self.result.tallies.add(
                labels=labels,
                count=count,
                first_ms=times_ms[0],
                newest_ms=times_ms[-SAMPLES_MAX:],
                newest_offsets=offsets[-SAMPLES_MAX:],
                partial=b"" if partial is None else partial.encode(),
            )

    def _line(self, rows: ColumnBlock, row: int, fields: Fields) -> ParsedLine:
        line = rows.line(row, fields)
        if line.is_too_deep:
            self._warn(
                f"Some lines of {self._topic} were searched as plain text, because they are nested "
                f"more than {DEPTH_MAX:,} levels deep."
            )
        return line

    def _is_late(self, examined: int, rows: ColumnBlock) -> bool:
        """The time starts after the first line, which has paid for work that all queries share."""
        if not examined:
            budget_s = _BUDGET_S + _BUDGET_PER_ROW_S * len(rows.offsets)
            self._deadlines_s = time.monotonic() + budget_s, time.process_time() + budget_s
        # The wall clock is cheaper to read, and passes the limit first.
        wall_s, cpu_s = self._deadlines_s
        return time.monotonic() > wall_s and time.process_time() > cpu_s

    def _stop_at(self, rows: ColumnBlock, row: int, hits: Mask) -> None:
        """Leave the rows before this one to another scan."""
        hits[:row] = False
        self.result.stop_offset = rows.offsets.item(row)
        self.result.is_slow = True

    def _warn(self, text: str) -> None:
        if text not in self.result.warnings:
            self.result.warnings.append(text)


def _add_places(rows: ColumnBlock, grouped: GroupedRows, places: _Places) -> None:
    """Add the first line and the newest lines of each group."""
    ordered = grouped.rows[np.lexsort((rows.sort_ms[grouped.rows], grouped.group_indexes))]
    times_ms = rows.sort_ms[ordered].tolist()
    offsets = rows.offsets[ordered].tolist()
    bounds = pairwise([0, *np.bincount(grouped.group_indexes).cumsum().tolist()])
    for group, (start, end) in zip(grouped.groups, bounds, strict=True):
        newest = range(max(start + 1, end - SAMPLES_MAX), end)
        places[group] += [(times_ms[at], offsets[at]) for at in (start, *newest)]
