"""Moves between Python's lists and NumPy's arrays, with loops that run in C."""

import itertools
from collections import defaultdict
from collections.abc import Hashable, Iterable, Sequence
from itertools import compress, repeat
from operator import contains, is_, truth
from typing import Any

import numpy as np
from numpy.typing import NDArray

from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.table import Integers

#: An array of Python objects. Selecting from it is much faster than selecting from a list.
Objects = NDArray[np.object_]


def objects_of(items: Iterable[Any], count: int) -> Objects:
    """Return items as an array. Unlike ``np.array``, this does not look into them."""
    return np.fromiter(items, object, count)


def integers_of(items: Iterable[int], count: int) -> Integers:
    """Return integers as an array."""
    return np.fromiter(items, np.intp, count)


def numbered[Item: Hashable](items: Iterable[Item], item_count: int) -> tuple[Integers, list[Item]]:
    """Return the index of each item among the distinct items, and those items."""
    numbers: dict[Item, int] = defaultdict(itertools.count().__next__)
    return integers_of(map(numbers.__getitem__, items), item_count), list(numbers)


def booleans_of(items: Iterable[object]) -> Booleans:
    """Return which items are true."""
    return _flags(map(truth, items))


def lengths_of(items: Sequence[Any]) -> Integers:
    """Return the length of each item."""
    return integers_of(map(len, items), len(items))


def identical_to(items: Sequence[Any] | Objects, wanted: object) -> Booleans:
    """Return which items are this object."""
    if isinstance(items, np.ndarray) and items.dtype == object:
        # The bytes of an array are references. Comparing them does not load the objects.
        return _references(items) == _references(objects_of([wanted], 1))
    return _flags(map(is_, items, repeat(wanted)))


def _references(items: Objects) -> Integers:
    return np.frombuffer(items.tobytes(), np.intp)


def are_texts(items: Sequence[Any] | Objects) -> Booleans:
    """Return which items have exactly the type ``str``, which excludes the numbers of JSON."""
    return _flags(map(is_, map(type, items), repeat(str)))


def containing(texts: Sequence[str], parts: Iterable[str]) -> Booleans:
    """Return which texts contain any of the parts."""
    found = np.zeros(len(texts), bool)
    for part in parts:
        # Python finds a single character many times faster.
        has_first = _flags(map(contains, texts, repeat(part[:1])))
        if len(part) > 1 and has_first.any():
            has_first[has_first] = _flags(
                map(contains, compress(texts, has_first.tolist()), repeat(part))
            )
        found |= has_first
    return found


def _flags(items: Iterable[bool]) -> Booleans:
    return np.frombuffer(bytearray(items), bool)  # This is faster than np.fromiter.
