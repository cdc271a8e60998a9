"""Spreads any number of points evenly, without randomness and without a period. No I/O."""

_GOLDEN_RATIO = (5**0.5 - 1) / 2


def spread_fraction(step: int) -> float:
    """Return a number from 0 to 1. Those of consecutive steps cover that range evenly."""
    return step * _GOLDEN_RATIO % 1
