"""A column of JSON values in which equal values may share one object.

Touching a Python object costs about a hundred times as much as moving a number. A header or a level
has few values in thousands of lines, so its source finds them once, and all later steps work on
their codes. For example, GET, GET, PUT may be the codes ``[0, 0, 1]`` and two items.
"""

from collections.abc import Callable, Hashable, Iterable, Sequence, Set
from typing import Any

import msgspec
import numpy as np

from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.lists import Objects, numbered, objects_of
from millstream_server.logs.columns.table import Integers

ONLY_TEXTS = frozenset([str])


class CodedValues(msgspec.Struct, frozen=True, eq=False):
    """Some values. Its arrays are shared, and must not be modified."""

    #: For each value, an index in ``items``.
    codes: Integers
    #: May include equal items, and items that no code refers to.
    items: Objects
    #: Includes the type of every item.
    types: Set[type] = ONLY_TEXTS

    @classmethod
    def of(cls, values: Objects, types: Set[type] | None = None) -> "CodedValues":
        """Give each value its own item."""
        return cls(np.arange(len(values)), values, types or set(map(type, values.tolist())))

    @classmethod
    def of_texts(cls, codes: Integers, texts: Sequence[str]) -> "CodedValues":
        """Return the texts with these indexes."""
        return cls(codes, objects_of(texts, len(texts)))

    @classmethod
    def concatenated(cls, parts: Sequence["CodedValues"]) -> "CodedValues":
        """Join any number of columns."""
        if len(parts) < 2:
            return parts[0] if parts else _EMPTY
        codes = []
        item_count = 0
        for part in parts:
            codes.append(part.codes + item_count)
            item_count += len(part.items)
        items = np.concatenate([part.items for part in parts])
        return cls(np.concatenate(codes), items, {kind for part in parts for kind in part.types})

    def __len__(self) -> int:
        return len(self.codes)

    def __getitem__(self, chosen: "Booleans | Integers") -> "CodedValues":
        return CodedValues(self.codes[chosen], self.items, self.types)

    def objects(self) -> Objects:
        """Return a new array with each value."""
        return self.items.take(self.codes)

    def compacted(self) -> "CodedValues":
        """Return the same values without unused items."""
        is_used = np.zeros(len(self.items), bool)
        is_used[self.codes] = True
        used = is_used.nonzero()[0]
        if len(used) == len(is_used):
            return self
        numbers = np.empty(len(is_used), np.intp)
        numbers[used] = np.arange(len(used))
        return CodedValues(numbers.take(self.codes), self.items.take(used), self.types)

    def converted(
        self, chosen: Booleans, convert: Callable[[list[Any]], Iterable[str]]
    ) -> "CodedValues":
        """Replace the chosen values. ``convert`` returns a text for each of some items."""
        if not np.count_nonzero(chosen):
            return self
        own = self[chosen].compacted()
        texts = objects_of(convert(own.items.tolist()), len(own.items))
        codes = self.codes.copy()
        codes[chosen] = own.codes + len(self.items)
        return CodedValues(codes, np.concatenate([self.items, texts]), self.types | ONLY_TEXTS)

    def numbered[Key: Hashable](
        self, keys_of: Callable[[list[Any]], Iterable[Key]]
    ) -> tuple[Integers, list[Key]]:
        """Return the index of each value's key among the distinct keys, and those keys.
        ``keys_of`` returns a key for each of some items."""
        used = self.compacted()
        numbers, keys = numbered(keys_of(used.items.tolist()), len(used.items))
        return numbers.take(used.codes), keys


_EMPTY = CodedValues(np.zeros(0, np.intp), np.zeros(0, object))
