"""Parses the option --expires, and formats the times of tokens and certificates."""

from millstream.shared.units import parse_duration_ms, reject_months
from millstream.shared.units.formats import format_timestamp
from millstream_server.cli.invocation.failures import UsageError

_LIFETIME_MS_MAX = 36_500 * 86_400_000


def parse_lifetime_ms(text: str) -> int:
    """Return the duration that --expires names. Raises UsageError."""
    try:
        reject_months(text)
        lifetime_ms = parse_duration_ms(text)
    except (ValueError, OverflowError) as error:
        raise UsageError(f"--expires: {error}") from None
    if not 0 < lifetime_ms <= _LIFETIME_MS_MAX:
        raise UsageError("--expires must be greater than 0, and at most 100 years")
    return lifetime_ms


def time_text(timestamp_ms: int | None) -> str:
    """Format a time in UTC, to the second. None means never."""
    if timestamp_ms is None:
        return "never"
    return f"{format_timestamp(timestamp_ms)[:19]}Z"
