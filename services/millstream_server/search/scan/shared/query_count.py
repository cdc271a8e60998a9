"""Counts shared rows for one query: by their columns where possible, and otherwise by their lines.

Lines are examined from the last to the first. A query that runs out of time or finds too many
groups stops at a row, and leaves the earlier rows to a scan of its own.
"""

import time
from collections import defaultdict
from collections.abc import Sequence
from functools import lru_cache
from itertools import pairwise, product
from math import prod

import numpy as np

from millstream._search.deep_json import DEPTH_MAX
from millstream_protocol.v1 import standing_scan_pb2 as pb
from millstream_server.logs.line.fields import Field, Line
from millstream_server.sealing.columns.cells import Mask
from millstream_server.sealing.columns.table import Integers, group_rows
from millstream_server.search.language.groups import labels_of
from millstream_server.search.scan.column_counts import labels_at
from millstream_server.search.scan.compiled import compiled
from millstream_server.search.scan.probes import Probes
from millstream_server.search.scan.shared.old_lines import AGE_MINUTES_MAX
from millstream_server.search.scan.shared.shared_rows import SharedRows
from millstream_server.search.standing.windows.grid import Tier, bucket_of
from millstream_server.search.standing.windows.model import SAMPLES_MAX
from millstream_server.search.statistics.columns import partials_of
from millstream_server.search.statistics.partial import Partial, plan_for
from millstream_server.storage.batches.kafka_records import Fields

# The CPU time after which a query counts as slow.
_BUDGET_S = 0.03
_BUDGET_PER_ROW_S = 15e-6
# The tallies of some rows must fit into a response, however long their labels are.
_LABELS_MAX = 4000

# Every scan has all queries, so the small cache of searches would never have a hit.
_compiled = lru_cache(maxsize=2048)(compiled)
_field = lru_cache(maxsize=2048)(Field)


class QueryCount:
    """One query of a scan, which writes to its ``result``."""

    def __init__(self, asked: pb.StandingCount, topic: str, result: pb.StandingResult) -> None:
        """Raises ValueError if the query or its statistic is invalid."""
        self.result = result
        self.query = asked.query
        self._topic = topic
        self._term, self._prefilter = _compiled(asked.query)
        self._fields = [_field(name) for name in asked.fields]
        self._by_signature = asked.by_signature
        self._plan = plan_for(asked.statistic) if asked.statistic else None
        self._tiers = [Tier(tier.start_ms, tier.width_ms) for tier in asked.tiers]
        self._tallies_max = _LABELS_MAX // max(1, len(self._fields) + 3 * asked.by_signature)
        self._counted_names = [*asked.fields, *(self._plan.fields if self._plan else ())]
        conditions = self._term.conditions() if self._term else ()
        #: The fields whose columns save the parsing of lines.
        self.field_names = [*self._counted_names, *(each.field.name for each in conditions)]
        self._deadlines_s = 0.0, 0.0

    def add(self, rows: SharedRows, probes: Probes) -> None:
        """Count some rows, or the last of them."""
        hits = rows.wanted & (rows.sort_ms >= self._tiers[0].start_ms)
        if self._term is not None:
            certain, possible = self._term.decide(rows)
            hits, doubtful = hits & certain, hits & possible & ~certain
            if doubtful.any():
                self._match_lines(rows, doubtful, hits, probes)
        if not hits.any():
            return
        if (old := rows.old(hits)).any():
            hits &= ~old
            self._warn(
                f"Some lines of {self._topic} do not count, because their own time is more than "
                f"{AGE_MINUTES_MAX} minutes before their record's timestamp. Unless they were "
                "imported, check the clock and the time zone of their source."
            )
        irregular = np.full(len(hits), self._by_signature)
        for name in self._counted_names:
            irregular |= rows.irregular(name)
        regular, limit = (hits & ~irregular).nonzero()[0], self._tallies_max
        if len(regular) > limit and len(self._groups(rows, regular)[1]) > limit:
            self._stop_at(rows, regular[-limit], hits)
        if (hits & irregular).any():
            self._tally_lines(rows, hits & irregular, hits, probes)
        if len(regular := regular[hits[regular]]):
            self._tally_columns(rows, regular)

    def _match_lines(self, rows: SharedRows, doubtful: Mask, hits: Mask, probes: Probes) -> None:
        """Add the doubtful rows that match to the hits."""
        assert self._term is not None
        matches, is_first = self._term.matches, True
        for examined, (row, fields) in enumerate(rows.candidates(doubtful, self._prefilter)):
            if matches(line := self._line(rows, row, fields)):
                hits[row] = True
                if is_first:
                    is_first = False
                    probes.try_on(line)
            if self._is_late(examined, rows):
                self._stop_at(rows, row, hits)
                return

    def _tally_lines(self, rows: SharedRows, wanted: Mask, hits: Mask, probes: Probes) -> None:
        plan, times_ms, offsets = self._plan, rows.sort_ms, rows.offsets
        lines: defaultdict[tuple[int | None, tuple[str, ...]], list[tuple[int, int]]]
        lines, partials = defaultdict(list), {}
        for examined, (row, fields) in enumerate(rows.candidates(wanted, None)):
            line, time_ms = self._line(rows, row, fields), times_ms.item(row)
            if not examined:
                probes.try_on(line)
            bucket_ms, texts = bucket_of(time_ms, self._tiers), plan.texts(line) if plan else []
            for labels in self._labels(rows, row, line):
                lines[key := (bucket_ms, labels)].append((time_ms, offsets.item(row)))
                if plan is not None:
                    if key not in partials:
                        partials[key] = plan.new()
                    partials[key].add(texts)
            if self._is_late(examined, rows) or len(lines) >= self._tallies_max:
                self._stop_at(rows, row, hits)
                break
        for key, places in lines.items():
            own_ms, own_offsets = zip(*sorted(places), strict=True)
            self._write(key[1], own_ms, own_offsets, partials.get(key))

    def _labels(self, rows: SharedRows, row: int, line: Line) -> list[tuple[str, ...]]:
        """Return the labels of each group that a line counts in."""
        labels = [labels_of(field, line) for field in self._fields]
        if prod(map(len, labels)) > self._tallies_max:
            self.result.loss = (
                f"the line at offset {rows.offsets[row]} was not counted, because its arrays put "
                f"it into more than {self._tallies_max:,} groups"
            )
            return []
        if self._by_signature:
            signature = rows.signature(row, line)
            labels += [signature.level], [signature.text]
        return list(product(*labels))

    def _tally_columns(self, rows: SharedRows, chosen: Integers) -> None:
        groups, examples = self._groups(rows, chosen)
        partials: Sequence[Partial | None] = [None] * len(examples)
        if self._plan is not None:
            partials = partials_of(self._plan, rows.table, chosen, groups, len(examples))
        labels = [labels_at(rows.table.cells(each.name), chosen[examples]) for each in self._fields]
        ordered = chosen[np.lexsort((rows.sort_ms[chosen], groups))]
        times_ms, offsets = rows.sort_ms[ordered].tolist(), rows.offsets[ordered].tolist()
        bounds = pairwise([0, *np.bincount(groups).cumsum().tolist()])
        for (start, end), partial, *own in zip(bounds, partials, *labels, strict=True):
            self._write(own, times_ms[start:end], offsets[start:end], partial)

    def _groups(self, rows: SharedRows, chosen: Integers) -> tuple[Integers, Integers]:
        """Apply ``group_rows`` to the buckets and the labels of some regular rows."""
        times_ms = rows.sort_ms[chosen]
        starts_ms, widths_ms = np.array(self._tiers).T
        buckets_ms = times_ms - times_ms % widths_ms[starts_ms.searchsorted(times_ms, "right") - 1]
        codes = [rows.table.cells(field.name).codes[chosen] for field in self._fields]
        return group_rows(len(chosen), [buckets_ms // widths_ms[-1], *codes])

    def _write(
        self,
        labels: Sequence[str],
        times_ms: Sequence[int],
        offsets: Sequence[int],
        partial: Partial | None,
    ) -> None:
        """Add the tally of some lines, which are sorted by time."""
        self.result.tallies.add(
            labels=labels,
            count=len(times_ms),
            first_ms=times_ms[0],
            newest_ms=times_ms[-SAMPLES_MAX:],
            newest_offsets=offsets[-SAMPLES_MAX:],
            partial=b"" if partial is None else partial.encode(),
        )

    def _line(self, rows: SharedRows, row: int, fields: Fields) -> Line:
        line = rows.line(row, fields)
        if line.is_too_deep:
            self._warn(
                f"Some lines of {self._topic} were searched as plain text, because they are nested "
                f"more than {DEPTH_MAX:,} levels deep."
            )
        return line

    def _is_late(self, examined: int, rows: SharedRows) -> bool:
        """The time starts after the first line, which has paid for work that all queries share."""
        if not examined:
            budget_s = _BUDGET_S + _BUDGET_PER_ROW_S * len(rows.offsets)
            self._deadlines_s = time.monotonic() + budget_s, time.process_time() + budget_s
        # The wall clock is cheaper to read, and passes the limit first.
        wall_s, cpu_s = self._deadlines_s
        return time.monotonic() > wall_s and time.process_time() > cpu_s

    def _stop_at(self, rows: SharedRows, row: int, hits: Mask) -> None:
        """Leave the rows before this one to another scan."""
        hits[:row] = False
        self.result.stop_offset, self.result.is_slow = rows.offsets.item(row), True

    def _warn(self, text: str) -> None:
        if text not in self.result.warnings:
            self.result.warnings.append(text)
