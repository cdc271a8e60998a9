"""Replaces a batch size with an integer that reports the amounts of work that it is applied to."""

import builtins
import importlib
import itertools
import sys
from collections.abc import Callable

import pytest


def _reporting(operator):
    def apply(self, other):
        if isinstance(other, int):
            self.report(int(other))
        return operator(self, other)

    return apply


class WatchedSize(int):
    """Reports each amount that is compared with it, or divided by it."""

    def __new__(cls, size: int, report: Callable[[int], None]):
        self = super().__new__(cls, size)
        self.report = report
        return self

    __lt__ = _reporting(int.__lt__)
    __le__ = _reporting(int.__le__)
    __gt__ = _reporting(int.__gt__)
    __ge__ = _reporting(int.__ge__)
    __eq__ = _reporting(int.__eq__)
    __rmod__ = _reporting(int.__rmod__)
    __rfloordiv__ = _reporting(int.__rfloordiv__)
    __hash__ = int.__hash__

    def __radd__(self, start):
        """Return the end of a batch, so that ``min(start + SIZE, end)`` reports ``end - start``."""
        if not isinstance(start, int):
            return NotImplemented
        report = self.report
        return WatchedSize(int(start) + int(self), lambda end: report(end - int(start)))

    def __mul__(self, count):
        """Return a total, so that ``total < SIZE * count`` reports the average."""
        if not isinstance(count, int):
            return NotImplemented
        report = self.report
        return WatchedSize(int(self) * count, lambda total: report(total // max(1, count)))

    def __reduce__(self):
        return int, (int(self),)


def _range(*arguments):
    if len(arguments) == 3 and isinstance(arguments[2], WatchedSize):
        start, stop, step = arguments
        step.report(int(stop - start))
    return builtins.range(*arguments)


def _islice(items, *arguments):
    size = arguments[-1]
    if isinstance(size, WatchedSize):
        items = _counted(items, size.report)
    return itertools.islice(items, *arguments)


def _counted(items, report):
    for count, item in enumerate(items, 1):
        report(count)
        yield item


def replace_size(monkeypatch: pytest.MonkeyPatch, constant: str, size: int) -> None:
    """Replace a constant, given by its dotted name, also in the modules that have imported it."""
    module_name, _, name = constant.rpartition(".")
    modules = [importlib.import_module(module_name)]
    original = getattr(modules[0], name)
    if not name.startswith("_"):
        modules = [
            module
            for loaded, module in list(sys.modules.items())
            if loaded.startswith("millstream") and vars(module).get(name) is original
        ]
    for module in modules:
        monkeypatch.setattr(module, name, size)
        monkeypatch.setattr(module, "range", _range, raising=False)
        monkeypatch.setattr(module, "islice", _islice, raising=False)
