"""Parses sizes such as ``500MB``."""

import re

from millstream_server.cli.invocation.failures import UsageError

BYTE_UNITS = {
    "GiB": 2**30, "GB": 10**9, "MiB": 2**20, "MB": 10**6, "KiB": 2**10, "kB": 10**3, "KB": 10**3,
    "B": 1,
}  # fmt: skip
# Single letters are powers of 1024, as in `du` and `docker`.
_UNITS = {**BYTE_UNITS, "G": 2**30, "M": 2**20, "K": 2**10, "": 1}
_UNITS_BY_LOWER_CASE = {unit.lower(): size for unit, size in _UNITS.items()}
_SIZE = re.compile(r"(\d+)(?:\.(\d+))?\s*([a-z]*)", re.ASCII)


def parse_size(option: str, text: str, minimum: int = 0) -> int:
    """Return the bytes that the value of an option stands for. Raises UsageError."""
    match = _SIZE.fullmatch(text.strip().lower().replace("_", ""))
    if match is None or match[3] not in _UNITS_BY_LOWER_CASE:
        raise UsageError(f"{option} {text} is not a size: write for example 500MB, 1G or 1048576")
    decimals = match[2] or ""
    size: int = int(match[1] + decimals) * _UNITS_BY_LOWER_CASE[match[3]] // 10 ** len(decimals)
    if size < minimum:
        raise UsageError(f"{option} must be at least {minimum} bytes")
    return size
