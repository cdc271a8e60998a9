"""Divides the cases of a test between `make test` and `make test NAME=full`."""

import pytest


def cases(values, *, default):
    """Return parameters for all values. `make test` runs only the values in ``default``."""
    values = list(values)
    if unknown := [value for value in default if value not in values]:
        raise ValueError(f"{unknown} are not among the cases")
    return [
        value if value in default else pytest.param(value, marks=pytest.mark.full)
        for value in values
    ]
