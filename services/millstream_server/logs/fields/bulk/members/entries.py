"""Lists all members of many objects, whatever their keys are."""

from collections import defaultdict
from collections.abc import Hashable, Iterable, Sequence
from itertools import chain, count
from typing import NamedTuple, TypeVar

import numpy as np

from millstream_server.logs.columns.lists import Objects, integers_of, lengths_of, objects_of
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.fields.members import Fields

_Item = TypeVar("_Item", bound=Hashable)


class ObjectEntries(NamedTuple):
    """The members of some objects. Each array has an element for each member."""

    #: The index of the member's object.
    owners: Integers
    #: The index of the member's key in ``keys``.
    key_codes: Integers
    values: Objects
    keys: list[str]

    @classmethod
    def of(cls, objects: Sequence[Fields]) -> "ObjectEntries":
        """Return the members of some objects."""
        owners = np.arange(len(objects)).repeat(lengths_of(objects))
        key_codes, keys = numbered(chain.from_iterable(objects), len(owners))
        values = objects_of(chain.from_iterable(map(dict.values, objects)), len(owners))
        return cls(owners, key_codes, values, keys)


def numbered(items: Iterable[_Item], item_count: int) -> tuple[Integers, list[_Item]]:
    """Return the index of each item among the distinct items, and those items."""
    numbers: dict[_Item, int] = defaultdict(count().__next__)
    return integers_of(map(numbers.__getitem__, items), item_count), list(numbers)
