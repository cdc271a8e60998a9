"""Works on some of the lines of a portion, with loops that run in C.

A *sparse column* is a dictionary from the index of a line to a value. For example,
``where(str.isdigit, {0: "a", 1: "7"})`` is ``{1: "7"}``. Only a function that is written in C
avoids Python for each line. Arrow is not an option, because ``millstream ship`` runs without it.
"""

from collections.abc import Callable, Container, Iterable, Mapping
from itertools import compress, repeat
from operator import not_
from typing import cast


def mapped[Value, Result](
    function: Callable[[Value], Result], column: Mapping[int, Value]
) -> dict[int, Result]:
    """Return a function's result for each value."""
    return dict(zip(column, map(function, column.values()), strict=True))


def found_by[Value, Result](
    function: Callable[[Value], Result | None], column: Mapping[int, Value]
) -> dict[int, Result]:
    """Return a function's results that are true, such as the matches of a pattern."""
    results = list(map(function, column.values()))
    found = zip(compress(column, results), filter(None, results), strict=True)
    return cast("dict[int, Result]", dict(found))


def where[Value](test: Callable[[Value], object], column: Mapping[int, Value]) -> dict[int, Value]:
    """Return the values that pass a test."""
    return dict(compress(column.items(), map(test, column.values())))


def without[Value](column: Mapping[int, Value], other: Container[int]) -> dict[int, Value]:
    """Return the values of the lines that another column, or a set of indexes, lacks."""
    return dict(compress(column.items(), map(not_, map(other.__contains__, column))))


def decoded_by[Result](
    decode: Callable[[str], Result], column: Mapping[int, str]
) -> dict[int, Result]:
    """Return the result for each value that is valid, and not nested too deeply."""
    decoded: dict[int, Result] = {}
    remaining = zip(column, map(decode, column.values()), strict=True)
    while True:
        try:
            decoded.update(remaining)
        except ValueError, RecursionError:
            continue  # The earlier results are kept, and the iterator has passed the invalid one.
        return decoded


def filled[Value](column: Mapping[int, Value], size: int, default: Value) -> list[Value]:
    """Return a value for each of ``size`` lines."""
    return list(map(column.get, range(size), repeat(default)))


def values_at[Value](values: list[Value], indexes: Iterable[int]) -> list[Value]:
    """Return the values of some lines."""
    return list(map(values.__getitem__, indexes))
