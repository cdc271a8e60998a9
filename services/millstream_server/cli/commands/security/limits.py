"""Parses and formats the values of quotas, such as ``1MB/s`` and ``50%``."""

import re
from contextlib import suppress

from millstream.shared.units import BYTE_UNITS, unit_of
from millstream.shared.wording import did_you_mean
from millstream_server.cli.invocation.failures import UsageError

_VALUE = re.compile(r"(\d+(?:\.\d+)?)\s*(.*)", re.ASCII)


def parse_key(text: str) -> str:
    """Return the name of a quota, which may be written with dashes. Raises UsageError."""
    from millstream_metadata.security.quotas import QUOTA_KEYS

    key = text.replace("-", "_").replace(".", "_")
    if key in QUOTA_KEYS:
        return key
    if key == "request_percentage":
        raise UsageError("Kafka's quota request_percentage is not supported: use request_rate")
    advice = did_you_mean(key, QUOTA_KEYS) or f"; use {', '.join(QUOTA_KEYS)}"
    raise UsageError(f"there is no quota {text!r}{advice}")


def parse_limit(key: str, text: str) -> float:
    """Return the value of a quota. Raises UsageError."""
    match = _VALUE.fullmatch(text)
    unit = unit_of(key)
    value = None
    if match and match[2] in ("", _suffix(key)):
        value = float(match[1])
    elif unit:
        with suppress(ValueError):
            value = float(unit.parse(text))
    if value is None:
        example = "500kB/s, 1MB/s or 1MiB/s" if unit else f"50{_suffix(key)}"
        raise UsageError(f"{key}={text} is invalid: write for example {example}")
    if not value:
        raise UsageError(f"{key} must be greater than 0; `millstream quota unset` removes a limit")
    return value


def format_limit(key: str, value: float) -> str:
    """Format the value of a quota in the unit that is the shortest without rounding."""
    if not key.endswith("_byte_rate"):
        return f"{value:.15g}{_suffix(key)}"
    texts = [f"{value / size:.15g}{unit}/s" for unit, size in BYTE_UNITS.items() if value >= size]
    return min(texts, key=len, default=f"{value:g}B/s")


def _suffix(key: str) -> str:
    return "/s" if key.endswith("_rate") else "%" if key.endswith("_percentage") else ""
