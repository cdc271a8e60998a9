"""Parses the options that take a duration."""

from millstream.shared.units import parse_duration_ms, reject_months
from millstream_server.cli.invocation.failures import UsageError


def duration_ms(option: str, text: str) -> int:
    """Parse a positive duration. Raises UsageError."""
    parsed_ms = duration_or_zero_ms(option, text)
    if not parsed_ms:
        raise UsageError(f"{option} must be at least 1ms")
    return parsed_ms


def duration_or_zero_ms(option: str, text: str) -> int:
    """Parse a duration. Zero needs no unit. Raises UsageError."""
    if text == "0":
        return 0
    try:
        reject_months(text)
        parsed_ms = parse_duration_ms(text)
    except (ValueError, OverflowError) as error:
        raise UsageError(f"{option}: {error}") from None
    if parsed_ms >= 2**63:
        raise UsageError(f"{option} is too long")
    return parsed_ms
