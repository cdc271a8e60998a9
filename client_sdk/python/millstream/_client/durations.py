"""Converts the durations that applications pass as arguments."""

from datetime import timedelta

from millstream._errors import InvalidRequestError
from millstream.record.queue_headers import DELAY_MS_MAX
from millstream.shared.units import parse_duration_ms, reject_months

#: Seconds, a timedelta, or text such as ``"90s"`` and ``"1h30m"``.
Duration = float | timedelta | str


def duration_ms(name: str, duration: Duration) -> int:
    """Convert the argument with this name to milliseconds. Raises InvalidRequestError."""
    if isinstance(duration, str):
        try:
            reject_months(duration)
            milliseconds: float = parse_duration_ms(duration)
        except (ValueError, OverflowError) as error:
            raise InvalidRequestError(f"{name}: {error}") from None
    elif isinstance(duration, timedelta):
        milliseconds = duration.total_seconds() * 1000
    elif isinstance(duration, int | float) and not isinstance(duration, bool):
        milliseconds = duration * 1000
    else:
        raise InvalidRequestError(
            f'{name} must be seconds, a timedelta or text such as "90s", not {duration!r}'
        )
    if not 0 <= milliseconds <= DELAY_MS_MAX:
        raise InvalidRequestError(f"{name} must be between zero and ten years, not {duration!r}")
    return round(milliseconds)
