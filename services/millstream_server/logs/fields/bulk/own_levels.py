"""Finds the level under which each of many lines is counted, usually from its outermost layer.

A histogram needs no mentions. Nothing can override the level of ``ERROR retry with level=debug``,
so neither the inner layers nor the pairs of that line are read.
"""

from collections.abc import Sequence

import numpy as np

from millstream_server.logs.columns.table import Cells
from millstream_server.logs.fields.bulk.extraction.occurrences import layer_levels
from millstream_server.logs.fields.bulk.layers.groups import LayerGroup, selected_layers
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.logs.fields.own_values.levels import LEVEL
from millstream_server.logs.fields.own_values.precedence import is_final_level
from millstream_server.logs.formats.level_names import LEVELS, standard_name

_NAMES = [None, *map(standard_name, range(len(LEVELS)))]
# The lines without a stated level are parsed again, unless they have more than this share.
_OPEN_SHARE_MAX = 0.3


def own_levels(lines: ParsedLines) -> Cells:
    """Return ``counted_cell`` of the field ``level`` for each line."""
    if not lines.has_column(LEVEL.name):
        stated = _stated_levels(lines, [lines.layers.outermost])
        if stated.missing().sum() > _OPEN_SHARE_MAX * len(lines):
            stated = _stated_levels(lines, lines.layers.depths)
        rows = np.flatnonzero(stated.missing())
        if not len(rows):
            return stated
        if len(rows) <= _OPEN_SHARE_MAX * len(lines):
            others = ParsedLines(lines.raw.take(rows))
            return stated.replaced(rows, others.column(LEVEL.name).counted_cells)
    return lines.column(LEVEL.name).counted_cells


def _stated_levels(lines: ParsedLines, depths: Sequence[Sequence[LayerGroup]]) -> Cells:
    """Return the levels that these layers decide. The cells of the other lines are None."""
    codes = np.zeros(len(lines), np.intp)
    is_open = ~lines.layers.is_unsure_so_far
    for depth, groups in enumerate(depths):
        programs = [group for group in groups if not group.format.is_wrapper]
        for group in selected_layers(programs, is_open):
            for location, rows, _ in layer_levels(depth, group, lines.line):
                is_open[rows] = False
                if location.rank is not None and is_final_level(location):
                    codes[rows] = 1 + location.rank
        is_open &= lines.layers.parser_depths != depth  # A parser's layer may inherit a level.
    return Cells(codes, _NAMES)
