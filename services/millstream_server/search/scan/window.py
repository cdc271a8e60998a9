"""Divides consecutive candidates of a count into those that columns decide, and the others."""

from collections.abc import Iterable, Sequence

import numpy as np

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.sealing.columns.extraction import Lines, extract
from millstream_server.search.language.terms import Term
from millstream_server.search.scan.column_counts import (
    at_borders,
    countable_rows,
    groups_of,
)
from millstream_server.search.scan.compiled import compiled
from millstream_server.search.scan.counts import FineBorders, Groups
from millstream_server.search.scan.source import Candidate
from millstream_server.search.statistics.partial import plan_for


class Window:
    """The columns of some candidates."""

    def __init__(
        self,
        candidates: Sequence[Candidate],
        request: pb.SearchSpanRequest,
        times_ms: range,
        probes: Iterable[Term],
        borders: FineBorders | None,
    ) -> None:
        query, self._count = compiled(request.query)[0], request.count
        named = [condition.field.name for condition in query.conditions()] if query else []
        named += plan_for(*request.count.statistics).fields
        lines = Lines([each[4][3] for each in candidates], [each[4][4] for each in candidates])
        self._table = table = extract([*named, *request.count.fields], lines, only_plain_json=True)
        try:
            self._sort_ms = np.array([each[0] for each in candidates], np.int64)
        except OverflowError:  # A negative delta can take a timestamp out of range.
            self._sort_ms = np.zeros(len(candidates), np.int64)
            counted, possible = table.undecided()
        else:
            wanted = (self._sort_ms >= times_ms.start) & (self._sort_ms < times_ms.stop)
            counted, possible = countable_rows(table, wanted, query, request.count)
            if borders:
                counted &= ~at_borders(self._sort_ms, request.count)
            # The scan checks its limits after each line that it parses, so it gets the last one.
            last = np.flatnonzero(wanted)[-1:]
            counted[last], possible[last] = False, True
        for probe in probes:  # The scan must see a hit that matches, if there is any.
            verdict = probe.decide(table)
            proof = np.flatnonzero(counted & verdict.certain)[:1]
            counted[proof if len(proof) else verdict.possible] = False
        self._counted = counted
        #: The positions of the candidates that must be parsed. None after the last one is counted.
        self.left: list[int] = np.flatnonzero(possible & ~counted).tolist()

    def groups_before(self, end: int) -> Groups:
        """Count the hits before a position, except those in ``left``."""
        return groups_of(self._table, self._counted[:end], self._sort_ms, None, self._count)
