"""Lists all members of many objects, whatever their keys are."""

from collections.abc import Sequence
from itertools import chain
from typing import NamedTuple

import numpy as np

from millstream_server.logs.columns.lists import Objects, lengths_of, numbered, objects_of
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.fields.extraction.members import Fields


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
