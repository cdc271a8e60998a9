"""Formats points in time and durations for people."""

from datetime import UTC, datetime, timedelta

from millstream.shared.units.grammar import UNITS_MS


def format_duration(duration_ms: int) -> str:
    """A duration in its two largest units, such as ``1h30m``, or in milliseconds below a second."""
    units = [unit for unit in "dhms" if UNITS_MS[unit] <= duration_ms][:2]
    text, left = "", duration_ms
    for unit in units:
        count, left = divmod(left, UNITS_MS[unit])
        text += f"{count}{unit}" if count else ""
    return text or f"{duration_ms}ms"


def format_rough_duration(duration_ms: int) -> str:
    """A measured duration, rounded for a sentence. Time zones differ by quarters of an hour."""
    if duration_ms >= 730 * UNITS_MS["d"]:
        return f"{round(duration_ms / UNITS_MS['d'] / 365.25):,} years"
    steps_ms = (
        (2 * UNITS_MS["d"], UNITS_MS["d"]),
        (UNITS_MS["h"], 15 * UNITS_MS["m"]),
        (90 * UNITS_MS["s"], UNITS_MS["m"]),
    )
    step_ms = next((step for least_ms, step in steps_ms if duration_ms >= least_ms), UNITS_MS["s"])
    return format_duration(round(duration_ms / step_ms) * step_ms or duration_ms)


def format_timestamp(timestamp_ms: int) -> str:
    """A point in time as ISO 8601 in UTC with milliseconds."""
    try:
        seconds, rest_ms = divmod(timestamp_ms, 1000)  # A float would round distant times.
        moment = datetime.fromtimestamp(seconds, UTC) + timedelta(milliseconds=rest_ms)
    except ValueError, OverflowError, OSError:
        return str(timestamp_ms)
    return moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")
