"""Divides the cases of a test between `make test` and `make test NAME=full`.

A test names its default cases with ``cases``. As a pytest plugin, this module also limits
`make test` to the first fifth of every ``range`` of seeds.
"""

import math

import pytest

_DEFAULT_SHARE_OF_SEEDS = 0.2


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
    for item in items:
        if _has_later_seed(item):
            item.add_marker(pytest.mark.full)


def _has_later_seed(item):
    for mark in item.iter_markers("parametrize"):
        name, values = mark.args[:2]
        if name == "seed" and isinstance(values, range):
            default = values[: math.ceil(len(values) * _DEFAULT_SHARE_OF_SEEDS)]
            return item.callspec.params["seed"] not in default
    return False
