"""Finds the levels that the layers of parsers inherit, as ``inherited_levels`` does for one."""

from collections.abc import Callable, Iterator, Sequence

import numpy as np

from millstream_server.logs.columns.table import Integers, group_rows
from millstream_server.logs.fields.bulk.model.table import FieldOccurrences, LocatedValues
from millstream_server.logs.fields.extraction.locations import FieldLocation, Role
from millstream_server.logs.parsers.matching.inherited_levels import inherited_location


def with_inherited_levels(
    stated: Sequence[LocatedValues],
    parser_depths: Integers,
    built_in_levels: Callable[[Integers], FieldOccurrences],
) -> Iterator[LocatedValues]:
    """Yield the levels that the layers state, which are ordered by depth, and the inherited ones.
    ``built_in_levels`` reads some rows without parsers."""
    yield from stated
    may_inherit = parser_depths >= 0
    if not may_inherit.any():
        return
    inner_ranks = np.full(len(parser_depths), -1)
    for location, rows, _ in reversed(stated):
        may_inherit[rows[parser_depths[rows] == location.depth]] = False
        inner_ranks[rows[parser_depths[rows] < location.depth]] = location.rank
    heirs = np.flatnonzero(may_inherit)
    if not len(heirs):
        return
    column = built_in_levels(heirs)
    for built_in in column.locations:
        chosen = _first_own_at(column, built_in)
        if not len(chosen):
            continue
        rows = heirs[column.rows[chosen]]
        cases, examples = group_rows(len(rows), [parser_depths[rows], inner_ranks[rows]])
        for case, row in enumerate(rows[examples].tolist()):
            inner_rank = inner_ranks.item(row) if inner_ranks[row] >= 0 else None
            if inherited := inherited_location(built_in, parser_depths.item(row), inner_rank):
                yield LocatedValues(inherited, rows, column.coded[chosen]).only(cases == case)


def _first_own_at(column: FieldOccurrences, wanted: FieldLocation) -> Integers:
    own = np.flatnonzero(
        column.where(lambda location, role: location == wanted and role is Role.OWN)
    )
    return own[np.unique(column.rows[own], return_index=True)[1]]
