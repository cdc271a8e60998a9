"""Repeats tests with another batch size, so that they run on both sides of each batching constant.

A *batching constant* divides work into batches, or selects between the code for few and for many
items. No result may depend on it, but few tests have enough data to reach its real value.
``sizes.toml`` therefore names a test for each constant, and a size that this test does reach. The
test gets one more case with that size. The case fails if its data no longer crosses the size.
"""

import importlib
import tomllib
from collections import defaultdict
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.batching.probes import PROBES
from tests.batching.watched_size import WatchedSize, replace_size


class Row(NamedTuple):
    """A row of ``sizes.toml``."""

    constant: str
    size: int
    #: The test's path in ``tests``, and its name.
    test: str
    #: True if the test is slow, so that one case replaces all its constants.
    together: bool = False

    def real_size(self) -> int:
        """Return the constant's value in the product."""
        module, _, name = self.constant.rpartition(".")
        return getattr(importlib.import_module(module), name)

    def is_crossed(self, amounts: list[int]) -> bool:
        """Return True if an amount reaches a lowered size, or stays below a raised one."""
        if self.size < self.real_size():
            return any(amount >= self.size for amount in amounts)
        return any(amount < self.size for amount in amounts)


TABLE = tomllib.loads(Path(__file__).with_name("sizes.toml").read_text())
ROWS = [
    Row(f"{module}.{name}", **row)
    for module, constants in TABLE.items()
    for name, row in constants.items()
    if "size" in row
]
_ROWS_BY_TEST = defaultdict(list)
for _row in ROWS:
    _ROWS_BY_TEST[f"tests/{_row.test}"].append(_row)
_HAS_PASSED = pytest.StashKey[bool]()


@pytest.hookimpl(trylast=True)
def pytest_generate_tests(metafunc):
    if rows := _ROWS_BY_TEST.get(metafunc.definition.nodeid):
        groups = {".".join(row.constant.split(".")[-2:]): [row] for row in rows if not row.together}
        if together := [row for row in rows if row.together]:
            groups["small batches"] = together
        cases = [pytest.param([], id=pytest.HIDDEN_PARAM)]
        for name, group in groups.items():
            cases.append(pytest.param(group, id=name, marks=pytest.mark.batch_size(*group)))
        metafunc.parametrize("_batch_size", cases, indirect=True)


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items):
    """Repeat only the first of a test's cases that is not ``full``."""
    repeated = set()

    def is_kept(item):
        mark = item.get_closest_marker("batch_size")
        if mark is None:
            return True
        if mark.args in repeated or item.get_closest_marker("full"):
            return False
        repeated.add(mark.args)
        return True

    items[:] = filter(is_kept, items)


@pytest.fixture(autouse=True)
def _batch_size(request):
    amounts = {row: [] for row in getattr(request, "param", ())}
    with pytest.MonkeyPatch.context() as patch:
        for row, reported in amounts.items():
            size = row.size
            if probe := PROBES.get(row.constant):
                probe.install(patch, row.constant.rpartition(".")[0], size, reported.append)
            else:
                size = WatchedSize(size, reported.append)
            replace_size(patch, row.constant, size)
        yield
    # A test that was skipped, or has failed, may have had no data.
    if request.node.stash.get(_HAS_PASSED, False):
        missed = [row.constant for row in amounts if not row.is_crossed(amounts[row])]
        assert not missed, f"the test's data does not cross {missed}"


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item):
    __tracebackhide__ = True
    result = yield
    item.stash[_HAS_PASSED] = True
    return result
