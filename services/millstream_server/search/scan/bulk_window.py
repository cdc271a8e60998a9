"""Divides consecutive candidates of a count into those that columns decide, and the others."""

from collections.abc import Iterable, Sequence

import numpy as np

from millstream_server.logs.columns.parsing.parsed_lines import ParsedLines
from millstream_server.logs.columns.raw_lines import RawLines
from millstream_server.search.language.terms import Term
from millstream_server.search.scan.compiled import compiled
from millstream_server.search.scan.counting.columns import (
    at_borders,
    countable_rows,
    groups_of,
)
from millstream_server.search.scan.counting.counter import GroupCounts
from millstream_server.search.scan.source import Candidate, Selection
from millstream_server.search.statistics.partial import plan_for


class CountWindow:
    """The columns of some candidates."""

    def __init__(
        self, candidates: Sequence[Candidate], selection: Selection, probes: Iterable[Term]
    ) -> None:
        assert selection.counting is not None
        self._count = count = selection.counting
        times_ms = selection.times_ms
        term = compiled(selection.filter).term
        named = [condition.field.name for condition in term.conditions()] if term else []
        named += plan_for(*count.statistics).fields
        sort_ms, _, _, _, records = zip(*candidates, strict=True)
        _, _, _, values, headers = zip(*records, strict=True)
        lines = RawLines.of(list(values), list(headers))
        self._table = table = ParsedLines(lines).table([*named, *count.fields])
        try:
            self._sort_ms = np.array(sort_ms, np.int64)
        except OverflowError:  # A negative delta can take a timestamp out of range.
            self._sort_ms = np.zeros(len(candidates), np.int64)
            counted, possible = table.undecided()
        else:
            wanted = (self._sort_ms >= times_ms.start) & (self._sort_ms < times_ms.stop)
            counted, possible = countable_rows(table, wanted, term, count)
            if selection.borders:
                counted &= ~at_borders(self._sort_ms, count)
            # The scan checks its limits after each line that it parses, so it gets the last one.
            last = np.flatnonzero(wanted)[-1:]
            counted[last] = False
            possible[last] = True
        for probe in probes:  # The scan must see a hit that matches, if there is any.
            verdict = probe.decide(table)
            proof = np.flatnonzero(counted & verdict.certain)[:1]
            counted[proof if len(proof) else verdict.possible] = False
        self._counted = counted
        #: The positions of the candidates that must be parsed. None after the last one is counted.
        self.left: list[int] = np.flatnonzero(possible & ~counted).tolist()

    def groups_before(self, end: int) -> GroupCounts:
        """Count the hits before a position, except those in ``left``."""
        return groups_of(self._table, self._counted[:end], self._sort_ms, None, self._count)
