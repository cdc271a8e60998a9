"""Finds the layers of many lines, except for inner layers that are certainly not shown.

``ERROR no stock: [main] WARN late`` shows its message as it was written, because the line has
already stated its level. Looking for formats in such messages is a quarter of all parsing.
"""

import re
from collections.abc import Sequence

import numpy as np

from millstream_server.logs.columns.cells import Mask
from millstream_server.logs.columns.lists import Objects, identical_to, mask_of
from millstream_server.logs.columns.parsing.layers.chains import LayerChains
from millstream_server.logs.columns.parsing.layers.groups import LayerGroup
from millstream_server.logs.columns.parsing.members.flat import MISSING
from millstream_server.logs.line.levels import LEVEL, rank_of

# After a level, only a whole line of JSON or logfmt is shown as a layer. A colour code could hide
# its start, but ``ShownColumns`` leaves coloured messages to the parser.
_WHOLE_LINE_START = re.compile(r"\s*+\{|\ufeff|[\w.-]++=")


class ShownChains(LayerChains):
    """Each chain begins with the line's ``shown_layers``."""

    def _at_depth(
        self, depth: int, outer: Sequence[LayerGroup]
    ) -> tuple[list[LayerGroup], Objects]:
        has_parser = self.parser_depths >= depth
        continued = [group.only(~_is_last(group) | has_parser[group.rows]) for group in outer]
        return super()._at_depth(depth, continued)


def _is_last(group: LayerGroup) -> Mask:
    """Return layers within which no other is shown."""
    if group.format.is_wrapper:
        return np.zeros(len(group.rows), bool)
    is_last: Mask = _states_level(group) & group.inner.astype(bool)
    is_last[is_last] = ~mask_of(map(_WHOLE_LINE_START.match, group.inner[is_last].tolist()))
    return is_last


def _states_level(group: LayerGroup) -> Mask:
    """Return layers that certainly have a known level."""
    has_level = np.zeros(len(group.rows), bool)
    if group.ranks is not None:
        has_level |= ~identical_to(group.ranks, MISSING)
    for path, inputs in group.members.places([LEVEL.name]):
        if path == (LEVEL.name,):
            known = {name for name in set(inputs) if _is_level_name(name)}
            has_level |= mask_of(map(known.__contains__, inputs))[group.indexes]
    return has_level


def _is_level_name(name: object) -> bool:
    return type(name) is str and rank_of(name) is not None
