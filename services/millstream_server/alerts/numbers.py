"""A rule's value or threshold is a double, and also a text if the double lacks some of its digits.

Without that text, it is the shortest decimal that denotes the double: 0.1 + 0.2 is not above 0.3.
"""

from collections.abc import Sequence
from decimal import Decimal
from typing import Protocol


class Measured(Protocol):
    """A group, an alert or a firing."""

    @property
    def value(self) -> float | None:
        """The value as a double."""

    @property
    def exact_value(self) -> str:
        """The value in plain decimal notation, or an empty text."""


def exact_number(rounded: float, digits: str) -> Decimal:
    """Return the number for which a double and its text stand."""
    return Decimal(digits or repr(rounded))


def number_of(measured: Measured) -> Decimal:
    """Return a value with all its digits. A missing value counts as zero."""
    return exact_number(measured.value or 0, measured.exact_value)


def highest(groups: Sequence[Measured]) -> Measured | None:
    """Return the group with the highest value. For speed, only ties need their digits."""
    top = max((group.value or 0 for group in groups), default=0)
    tied = {group.exact_value: group for group in groups if (group.value or 0) == top}
    return max(tied.values(), key=number_of, default=None)


def plain(number: Decimal, separator: str = "") -> str:
    """Return all digits of a number, without an exponent or zeros at the end of its fraction."""
    text = format(number, f"{separator}f")
    return text.rstrip("0").removesuffix(".") if "." in text else text
