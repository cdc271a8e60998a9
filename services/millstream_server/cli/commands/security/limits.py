"""Parses and formats the values of quotas, such as ``1MB/s`` and ``50%``."""

import re
from difflib import get_close_matches

from millstream_server.cli.invocation.failures import UsageError
from millstream_server.cli.invocation.sizes import BYTE_UNITS

_VALUE = re.compile(r"(\d+(?:\.\d+)?)\s*(.*)", re.ASCII)


def parse_key(text: str) -> str:
    """Return the name of a quota, which may be written with dashes. Raises UsageError."""
    from millstream_metadata.security.quotas import QUOTA_KEYS

    key = text.replace("-", "_").replace(".", "_")
    if key in QUOTA_KEYS:
        return key
    if key == "request_percentage":
        raise UsageError("Kafka's quota request_percentage is not supported: use request_rate")
    near = get_close_matches(key, QUOTA_KEYS, n=1)
    advice = f"did you mean {near[0]}?" if near else f"use {', '.join(QUOTA_KEYS)}"
    raise UsageError(f"there is no quota {text!r}; {advice}")


def parse_limit(key: str, text: str) -> float:
    """Return the value of a quota. Raises UsageError."""
    if key.endswith("_byte_rate"):
        units = {unit + per: size for unit, size in BYTE_UNITS.items() for per in ("", "/s")}
        example = "500kB/s, 1MB/s or 1MiB/s"
    else:
        units, example = {_suffix(key): 1}, f"50{_suffix(key)}"
    match = _VALUE.fullmatch(text)
    if match is None or (match[2] and match[2] not in units):
        raise UsageError(f"{key}={text} is invalid: write for example {example}")
    if not float(match[1]):
        raise UsageError(f"{key} must be greater than 0; `millstream quota unset` removes a limit")
    return float(match[1]) * units.get(match[2], 1)


def format_limit(key: str, value: float) -> str:
    """Format the value of a quota in the unit that is the shortest without rounding."""
    if not key.endswith("_byte_rate"):
        return f"{value:.15g}{_suffix(key)}"
    texts = [f"{value / size:.15g}{unit}/s" for unit, size in BYTE_UNITS.items() if value >= size]
    return min(texts, key=len, default=f"{value:g}B/s")


def _suffix(key: str) -> str:
    return "/s" if key.endswith("_rate") else "%" if key.endswith("_percentage") else ""
