"""Divides the cases of a test between `make test` and `make test NAME=full`.

A test can name its default cases with ``cases``. As a pytest plugin, this module limits `make test`
to every fifth case of a test that has the mark ``sampled``, or that takes a ``range`` of seeds.
"""

from collections import Counter

import pytest

_SAMPLE_INTERVAL = 5


def cases(values, *, default):
    """Return parameters for all values. `make test` runs only the values in ``default``."""
    values = list(values)
    if unknown := [value for value in default if value not in values]:
        raise ValueError(f"{unknown} are not among the cases")
    return [
        value if value in default else pytest.param(value, marks=pytest.mark.full)
        for value in values
    ]


@pytest.hookimpl(tryfirst=True)  # before pytest selects the tests by their marks
def pytest_collection_modifyitems(items):
    earlier_cases = Counter()
    for item in filter(_is_sampled, items):
        test = item.nodeid.partition("[")[0]
        if earlier_cases[test] % _SAMPLE_INTERVAL:
            item.add_marker(pytest.mark.full)
        earlier_cases[test] += 1


def _is_sampled(item):
    if item.get_closest_marker("full") or item.get_closest_marker("batch_size"):
        return False
    has_seeds = any(
        mark.args[0] == "seed" and isinstance(mark.args[1], range)
        for mark in item.iter_markers("parametrize")
    )
    return has_seeds or item.get_closest_marker("sampled") is not None
