"""Converts the numbers, durations and sizes in queries and in label values."""

import math
import re
from typing import Literal

Unit = Literal["number", "duration", "bytes"]
"""How a label's text is converted to a number. Durations are in seconds."""

SECOND_NS = 10**9
_DAY_NS = 86_400 * SECOND_NS
DURATION_UNITS = {
    "y": 365 * _DAY_NS,
    "w": 7 * _DAY_NS,
    "d": _DAY_NS,
    "h": 3600 * SECOND_NS,
    "m": 60 * SECOND_NS,
    "s": SECOND_NS,
    "ms": 10**6,
    "us": 1000,
    "\N{MICRO SIGN}s": 1000,
    "\N{GREEK SMALL LETTER MU}s": 1000,
    "ns": 1,
}
_DURATION_NS_MAX = 292 * DURATION_UNITS["y"]  # fits in 64 bits
_DECIMAL = r"(?:[0-9]{1,30}(?:\.[0-9]{0,30})?|\.[0-9]{1,30})"
_DURATION_PART = re.compile(f"({_DECIMAL})({'|'.join(reversed(DURATION_UNITS))})")
_DURATION = re.compile(f"[+-]?(?:0|(?:{_DURATION_PART.pattern}){{1,11}})")
_BYTES = re.compile(f"({_DECIMAL}) *(?:([kmgtpe])(i?))?b?", re.ASCII | re.IGNORECASE)


def parse_duration_ns(text: str) -> int | None:
    """Return the nanoseconds of a duration such as ``1h30m`` or ``-1.5s``, or None if invalid."""
    if not _DURATION.fullmatch(text):
        return None
    parts = _DURATION_PART.findall(text)
    total = sum(_scaled(digits, DURATION_UNITS[unit]) for digits, unit in parts)
    if total > _DURATION_NS_MAX:
        return None
    return -total if text[0] == "-" else total


def parse_bytes(text: str) -> int | None:
    """Return the bytes of a size such as ``42MB`` or ``1.5 KiB``, or None if it is invalid."""
    found = _BYTES.fullmatch(text)
    if not found:
        return None
    digits, prefix, is_binary = found.groups()
    power = "kmgtpe".index(prefix.lower()) + 1 if prefix else 0
    size = _scaled(digits, (1024 if is_binary else 1000) ** power)
    return size if size <= 2**64 else None


def parse_number(text: str) -> float | None:
    """Return a decimal number, ``Inf`` or ``NaN``, or None if the text is invalid or overflows."""
    if not text.isascii() or "_" in text or text != text.strip():
        return None
    try:
        number = float(text)
    except ValueError:
        return None
    return None if math.isinf(number) and not text[-1].isalpha() else number


def convert(text: str, unit: Unit) -> float | None:
    """Return the text as a number, as seconds or as bytes, or None if it is invalid."""
    if unit == "number":
        return parse_number(text)
    if unit == "bytes":
        size = parse_bytes(text)
        return None if size is None else float(size)
    nanoseconds = parse_duration_ns(text)
    return None if nanoseconds is None else nanoseconds / SECOND_NS


def _scaled(digits: str, factor: int) -> int:
    """Multiply a decimal without floating-point error, and round down."""
    whole, _, fraction = digits.partition(".")
    return int(int(whole + fraction) * factor // 10 ** len(fraction))
