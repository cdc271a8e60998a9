"""A pytest plugin that divides the tests among the suites of `make test`.

``--suite quick`` selects the fast unit tests and the tests that ``smoke.toml`` lists.
``--suite extended`` selects all other tests, except those with the mark ``full`` or ``campaign``.

A test names the cases that are not ``full`` with ``cases``. If it has the mark ``sampled``, or
takes a ``range`` of seeds, all but every fifth of its cases are ``full``.
"""

import tomllib
from collections import Counter
from pathlib import Path

import pytest

_SAMPLE_INTERVAL = 5
_UNIT_TESTS = "tests/unit/"
_SMOKE_TABLE = tomllib.loads(Path(__file__).with_name("smoke.toml").read_text())
_SMOKE_TESTS = {f"tests/{test}" for tests in _SMOKE_TABLE.values() for test in tests}
_SMOKE_FILES = {test.partition("::")[0] for test in _SMOKE_TESTS}


def cases(values, *, default):
    """Return parameters for all values. Those that are not in ``default`` are ``full``."""
    values = list(values)
    if unknown := [value for value in default if value not in values]:
        raise ValueError(f"{unknown} are not among the cases")
    return [
        value if value in default else pytest.param(value, marks=pytest.mark.full)
        for value in values
    ]


def pytest_addoption(parser):
    parser.addoption("--suite", choices=["quick", "extended"], help="run one suite of `make test`")


def pytest_ignore_collect(collection_path, config):
    """Do not import the files that have no test in the quick suite."""
    if config.getoption("suite") != "quick" or collection_path.is_dir():
        return None
    name = collection_path.relative_to(config.rootpath).as_posix()
    return None if name.startswith(_UNIT_TESTS) or name in _SMOKE_FILES else True


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config, items):
    _mark_unsampled_cases(items)  # before other plugins read the marks
    suite = config.getoption("suite")
    if suite == "quick":
        _check_smoke_table(items)
    yield
    if suite:
        _select(suite, config, items)


def _mark_unsampled_cases(items):
    earlier_cases = Counter()
    for item in filter(_is_sampled, items):
        test = item.nodeid.partition("[")[0]
        if earlier_cases[test] % _SAMPLE_INTERVAL:
            item.add_marker(pytest.mark.full)
        earlier_cases[test] += 1


def _is_sampled(item):
    if _has_mark(item, "full", "batch_size"):
        return False
    has_seeds = any(
        mark.args[0] == "seed" and isinstance(mark.args[1], range)
        for mark in item.iter_markers("parametrize")
    )
    return has_seeds or _has_mark(item, "sampled")


def _check_smoke_table(items):
    """A test that was renamed, or that was given a mark, must not leave the suite silently."""
    names = {name for item in items if _suite_of(item) == "quick" for name in _names_of(item)}
    if missing := sorted(_SMOKE_TESTS - names):
        raise pytest.UsageError(f"tests/smoke.toml lists tests that cannot run: {missing}")


def _select(suite, config, items):
    selected = [item for item in items if _suite_of(item) == suite]
    config.hook.pytest_deselected(items=list(set(items) - set(selected)))
    items[:] = selected


def _suite_of(item):
    if _has_mark(item, "full", "campaign"):
        return None
    # A test with a condition does not run on every machine.
    if _has_mark(item, "skipif"):
        return "extended"
    is_fast = item.nodeid.startswith(_UNIT_TESTS) and not _has_mark(item, "slow")
    return "quick" if is_fast or _names_of(item) & _SMOKE_TESTS else "extended"


def _names_of(item):
    """Return the names that can select a test: those of its file, its function and its case."""
    return {item.nodeid.partition("::")[0], item.nodeid.partition("[")[0], item.nodeid}


def _has_mark(item, *names):
    return any(mark.name in names for mark in item.iter_markers())
