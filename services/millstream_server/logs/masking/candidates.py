"""The forms of a column in which RE2 finds the *candidates*: the items that match a mask's hints.

Most masks leave most columns as they are, so the masks of a topic share these forms.
"""

import weakref
from bisect import bisect_right
from collections.abc import Callable, Iterable
from functools import cached_property
from typing import Any

import numpy as np
import pyarrow as pa

from millstream_server.logs.columns import buffers
from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.masking.binary import has_binary

# A hint such as ``a[^z]*`` may run through all later items, so one search covers only this many.
_SEARCHED_ITEMS_MAX = 64
# Arrays cannot be hashed, so the key is their id.
_forms: dict[int, Any] = {}


class JoinedItems:
    """The items of a binary array. A null is empty."""

    def __init__(self, array: pa.Array) -> None:
        self.items = buffers.listed(array, b"")
        # Without a line feed between them, a hint would see no boundary between two items.
        self._data = b"\n".join(self.items)
        bounds = buffers.strings_of(array).bounds
        self._starts = (bounds - bounds[0] + np.arange(len(bounds))).tolist()

    @cached_property
    def has_binary(self) -> bool:
        """True if the bytes of any item show that it is binary outside of log topics."""
        return has_binary(self.items)

    def candidates(self, hints: Iterable[Any]) -> Booleans:
        """Return the items in which a match of any hint starts."""
        count = len(self.items)
        starts = self._starts
        found_items = []
        for hint in hints:
            item = 0
            while item < count:
                end = min(item + _SEARCHED_ITEMS_MAX, count)
                found = hint.search(self._data, starts[item], starts[end] - 1)
                if found is None:
                    item = end
                else:
                    item = bisect_right(starts, found.start())
                    found_items.append(item - 1)
        is_candidate = np.zeros(count, bool)
        is_candidate[found_items] = True
        return is_candidate


class EncodedHeaders:
    """The headers of some rows, as codes for their distinct names and values."""

    def __init__(self, column: pa.Array) -> None:
        bounds = buffers.headers_of(column).bounds
        #: The name and the value of each header.
        self.pairs = column.values.slice(bounds[0], bounds[-1] - bounds[0])
        #: The headers of row ``i`` are those from ``bounds[i]`` to ``bounds[i + 1]``.
        self.bounds = bounds - bounds[0]
        self.name_codes, self.names = _encoded(self.pairs.field(0))
        self.value_codes, self.values = _encoded(self.pairs.field(1))


def form_of[Form](array: pa.Array, build: Callable[[pa.Array], Form]) -> Form:
    """Return the one form of an array, which is kept for as long as the array exists."""
    key = id(array)
    if key not in _forms:
        _forms[key] = build(array)
        weakref.finalize(array, _forms.pop, key)
    form: Form = _forms[key]
    return form


def _encoded(array: pa.Array) -> tuple[buffers.Numbers, JoinedItems]:
    if not len(array):
        return np.zeros(0, np.int32), JoinedItems(array)
    encoded = array.dictionary_encode(null_encoding="encode")
    return buffers.numbers_of(encoded.indices), JoinedItems(encoded.dictionary)
