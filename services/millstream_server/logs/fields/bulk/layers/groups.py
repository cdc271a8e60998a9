"""One layer from each of some lines, all of the same format."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import repeat
from operator import attrgetter
from typing import NamedTuple

import numpy as np

from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.lists import Objects, identical_to, objects_of
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.fields.bulk.members.flat import MISSING, Members
from millstream_server.logs.fields.bulk.members.json_objects import JsonObjects
from millstream_server.logs.fields.bulk.members.lookup import MemberColumn, columns_named
from millstream_server.logs.fields.parsing.layers import Layer, is_object
from millstream_server.logs.formats.rows import Format


class LayerGroup(NamedTuple):
    """Each array has an element for each layer."""

    format: Format
    #: The row of each layer's line.
    rows: Integers
    #: Several groups may share their members.
    members: Members
    #: The index of each layer in ``members``.
    indexes: Integers
    #: ``Layer.inner``.
    inner: Objects
    #: ``Layer.rank``, or ``MISSING``. None if the format has no codes.
    ranks: Objects | None = None
    #: ``Layer.lifted_keys`` of all these layers.
    lifted_keys: tuple[str, ...] = ()

    def only(self, is_kept: Booleans) -> "LayerGroup":
        """Return some of the layers."""
        return self._replace(
            rows=self.rows[is_kept],
            indexes=self.indexes[is_kept],
            inner=self.inner[is_kept],
            ranks=None if self.ranks is None else self.ranks[is_kept],
        )

    def values(self, key: str) -> Objects:
        """Return one field of each layer, or ``MISSING``."""
        if key not in self.members.keys:
            return objects_of(repeat(MISSING), len(self.rows))
        values = self.members.values(key)
        return objects_of(values, len(values))[self.indexes]

    def columns_named(self, name: str) -> Iterator[MemberColumn]:
        """Yield all values with a name. Their owners are indexes of the layers in this group."""
        for column in columns_named(name, self.members) if len(self.rows) else ():
            # The indexes and the owners are ascending. Most groups have all their members.
            last = len(self.rows) - 1
            if len(column.owners) and self.indexes[last] == last >= column.owners[-1]:
                yield column
                continue
            owners = self.indexes.searchsorted(column.owners)
            is_own = self.indexes.take(owners, mode="clip") == column.owners
            if is_own.any():
                yield column._replace(owners=owners[is_own], values=column.values[is_own])

    def having(self, key: str) -> Booleans:
        """Return the layers that have a field."""
        return ~identical_to(self.values(key), MISSING)


def groups_of(rows: Integers, layers: Sequence[Layer | None]) -> Iterator[LayerGroup]:
    """Group the layers that the parser has returned for some rows."""
    by_format = defaultdict(list)
    for row, layer in zip(rows.tolist(), layers, strict=True):
        if layer is not None:
            by_format[layer.format.name, layer.lifted_keys].append((row, layer))
    for found in by_format.values():
        own_rows, own = zip(*found, strict=True)
        ranks = (MISSING if layer.rank is None else layer.rank for layer in own)
        yield LayerGroup(
            own[0].format,
            np.array(own_rows),
            JsonObjects(list(map(attrgetter("fields"), own))),
            np.arange(len(own)),
            objects_of(map(attrgetter("inner"), own), len(own)),
            objects_of(ranks, len(own)),
            own[0].lifted_keys,
        )


def rows_in(groups: Sequence[LayerGroup]) -> Integers:
    """Return the rows of all groups."""
    return np.concatenate([np.zeros(0, np.intp), *(group.rows for group in groups)])


def selected_layers(groups: Sequence[LayerGroup], is_wanted: Booleans) -> list[LayerGroup]:
    """Return the layers of some lines, without empty groups."""
    narrowed = (group.only(is_wanted[group.rows]) for group in groups)
    return [group for group in narrowed if len(group.rows)]


def is_json(group: LayerGroup) -> bool:
    """True if the layers are JSON objects."""
    return is_object(group.format)
