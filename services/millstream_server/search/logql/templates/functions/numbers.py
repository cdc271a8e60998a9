"""Arithmetic. As in Loki, an operand can be a text, and a text that is not a number counts as 0."""

import math
import re
from collections.abc import Callable
from decimal import Decimal
from functools import reduce

from millstream_server.search.logql.templates.functions.values import Value
from millstream_server.search.logql.units import convert, parse_number

_WHOLE_PART = re.compile(r"([-+]?[0-9]{1,19})(?:\.[0-9]*)?")
_QUOTED_LENGTH_MAX = 40


def to_int(value: Value) -> int:
    """Convert a value to an integer of 64 bits, without its fraction."""
    if isinstance(value, str):
        found = _WHOLE_PART.fullmatch(value)
        return _wrapped(int(found[1])) if found else 0
    return _wrapped(int(value)) if isinstance(value, int | float) else 0


def to_float(value: Value) -> float:
    """Convert a value to a floating-point number."""
    if isinstance(value, str):
        return parse_number(value) or 0.0
    return float(value) if isinstance(value, int | float) else 0.0


def of_integers(operation: Callable[[int, int], int]) -> Callable[..., int]:
    """Return a function that applies an operation to integers, from left to right."""

    def apply(first: Value, *others: Value) -> int:
        result = to_int(first)
        for other in others:
            result = _wrapped(operation(result, to_int(other)))
        return result

    return apply


def of_decimals(operation: Callable[[Decimal, Decimal], Decimal]) -> Callable[..., float]:
    """Like ``of_integers``, but in decimal arithmetic, so that 0.1 and 0.2 add up to 0.3."""

    def apply(first: Value, *others: Value) -> float:
        operands = (Decimal(repr(to_float(value))) for value in (first, *others))
        return float(reduce(operation, operands))

    return apply


def quotient(dividend: int, divisor: int) -> int:
    """Divide, and round toward zero."""
    if not divisor:
        raise ValueError("division by zero")
    magnitude = abs(dividend) // abs(divisor)
    return magnitude if (dividend < 0) == (divisor < 0) else -magnitude


def remainder(dividend: int, divisor: int) -> int:
    """Return the remainder of ``quotient``."""
    return dividend - divisor * quotient(dividend, divisor)


def decimal_quotient(dividend: Decimal, divisor: Decimal) -> Decimal:
    """Divide two decimals."""
    if not divisor:
        raise ValueError("division by zero")
    return dividend / divisor


def ceil(value: Value) -> float:
    """Round up to a whole number."""
    return float(math.ceil(to_float(value)))


def floor(value: Value) -> float:
    """Round down to a whole number."""
    return float(math.floor(to_float(value)))


def round_to(value: Value, places: int, threshold: Value = 0.5) -> float:
    """Round to some decimal places. The rest is rounded away from zero from the threshold on."""
    scale = math.pow(10, places)
    number = to_float(value)
    fraction, whole = math.modf(abs(number) * scale)
    return math.copysign(whole + (fraction > 0 and fraction >= to_float(threshold)), number) / scale


def size_in_bytes(text: str) -> float:
    """Convert a size such as ``1.5KiB``."""
    return _converted(convert(text, "bytes"), text, "a size")


def duration_in_seconds(text: str) -> float:
    """Convert a duration such as ``1m30s``."""
    return _converted(convert(text, "duration"), text, "a duration")


def _converted(number: float | None, text: str, description: str) -> float:
    if number is None:
        raise ValueError(f"{text[:_QUOTED_LENGTH_MAX]!r} is not {description}")
    return number


def _wrapped(number: int) -> int:
    return (number + 2**63) % 2**64 - 2**63
