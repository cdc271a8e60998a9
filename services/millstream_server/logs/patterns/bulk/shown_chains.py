"""Finds the layers of many lines, except for inner layers that are certainly not shown.

``ERROR no stock: [main] WARN late`` shows its message as it was written, because the line has
already stated its level. Looking for formats in such messages is a quarter of all parsing.
"""

import re
from collections.abc import Sequence

import numpy as np

from millstream_server.logs.columns.cells import Mask
from millstream_server.logs.columns.lists import Objects, are_texts, identical_to, mask_of
from millstream_server.logs.fields.bulk.layers.chains import LayerChains
from millstream_server.logs.fields.bulk.layers.groups import LayerGroup
from millstream_server.logs.fields.bulk.members.flat import MISSING
from millstream_server.logs.fields.levels import LEVEL
from millstream_server.logs.formats.level_names import rank_of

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
    names = group.values(LEVEL.name)
    is_text = are_texts(names)
    known = {name for name in set(names[is_text]) if rank_of(name) is not None}
    has_level[is_text] |= mask_of(map(known.__contains__, names[is_text]))
    return has_level
