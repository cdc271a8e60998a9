"""Parses durations and sizes as people write them."""

import re

UNITS_MS = {"ms": 1, "s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000, "w": 604_800_000}
BYTE_UNITS = {
    "TiB": 2**40, "TB": 10**12, "GiB": 2**30, "GB": 10**9, "MiB": 2**20, "MB": 10**6,
    "KiB": 2**10, "kB": 10**3, "KB": 10**3, "B": 1,
}  # fmt: skip
# Single letters are powers of 1024, as in `du` and `docker`.
_SIZE_UNITS = {unit.lower(): size for unit, size in BYTE_UNITS.items()} | {
    "t": 2**40, "g": 2**30, "m": 2**20, "k": 2**10, "": 1,
}  # fmt: skip
_SIZE = re.compile(r"(\d+)(?:\.(\d+))?\s*([a-z]*)", re.ASCII)
_SHORT = re.compile(r"(\d+(?:\.\d+)?)(ms|s|m|h|d|w)")
CAPITAL_M = re.compile(r"\s*-?(?:\d[\w.]*)?\dM(?![sS])")
_ISO = re.compile(
    r"P(?:(?P<w>\d+)W)?(?:(?P<d>\d+)D)?"
    r"(?:T(?:(?P<h>\d+)H)?(?:(?P<m>\d+)M)?(?:(?P<s>\d+(?:\.\d+)?)S)?)?"
)


def parse_duration_ms(text: str) -> int:
    """Milliseconds of ``90s``, ``1h30m``, ``2d`` or of an ISO 8601 duration such as ``PT1H30M``.

    Raises ValueError.
    """
    duration_ms = exact_duration_ms(text)
    if duration_ms is None:
        raise ValueError(f"{text!r} is not a duration: write for example 90s, 1h30m or PT1H30M")
    return round(duration_ms)


def exact_duration_ms(text: str) -> float | None:
    """Milliseconds of a duration with their fraction, or None for any other text."""
    stripped = text.strip()
    iso = _ISO.fullmatch(stripped.upper())
    if iso is not None and any(iso.groupdict().values()):
        return sum(float(iso[unit] or 0) * UNITS_MS[unit] for unit in "wdhms")
    lowered = stripped.lower()
    parts = _SHORT.findall(lowered)
    if not parts or "".join(number + unit for number, unit in parts) != lowered:
        return None
    return sum(float(number) * UNITS_MS[unit] for number, unit in parts)


def reject_months(text: str) -> None:
    """Raise ValueError for a duration such as ``1M``, which means a month in other tools, but a
    minute to ``parse_duration_ms``."""
    if CAPITAL_M.match(text):
        raise ValueError(
            f"the M in {text!r} is ambiguous: write m for minutes, or days such as 30d for a month"
        )


def size_bytes(text: str) -> int | None:
    """Bytes of ``500MB``, ``1.5GiB``, ``1G`` or ``1024``, or None for any other text."""
    match = _SIZE.fullmatch(text.strip().lower().replace("_", ""))
    if match is None or match[3] not in _SIZE_UNITS:
        return None
    decimals = match[2] or ""
    size: int = int(match[1] + decimals) * _SIZE_UNITS[match[3]] // 10 ** len(decimals)
    return size
