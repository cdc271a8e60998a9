"""Converts the points in time that applications pass as arguments."""

from datetime import UTC, datetime, timedelta
from operator import index
from time import time_ns

from millstream._errors import InvalidRequestError
from millstream.shared.units import reject_months

#: A datetime, an age, milliseconds since the Unix epoch, or text such as ``"1h"``,
#: ``"yesterday 14:00"`` and ``"2026-01-31T12:00"``.
Time = datetime | timedelta | int | str

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MILLISECOND = timedelta(milliseconds=1)
_INT64 = range(-(2**63), 2**63)


def epoch_ms(name: str, time: Time, now_ms: int | None = None) -> int:
    """Convert the argument with this name to milliseconds since the Unix epoch.

    Without a zone, a datetime is in local time, as everywhere in Python, and text is in UTC, as in
    the brokers. An age counts back from ``now_ms`` or this machine's clock. Raises
    InvalidRequestError.
    """
    if isinstance(time, datetime):
        time_ms = _datetime_ms(name, time)
    elif isinstance(time, (timedelta, str)):  # A union would be built for each record.
        now_ms = time_ns() // 1_000_000 if now_ms is None else now_ms
        if isinstance(time, str):
            time_ms = _text_ms(name, time, now_ms)
        elif time < timedelta(0):
            raise InvalidRequestError(f"{name} is an age, so it must not be negative")
        else:
            time_ms = now_ms - time // _MILLISECOND
    else:
        time_ms = _whole_ms(name, time)
    if time_ms not in _INT64:
        raise InvalidRequestError(f"{name} is too far from the Unix epoch: {time!r}")
    return time_ms


def time_text(name: str, time: Time | None) -> str:
    """Return a time for a request in which the broker parses text, and resolves an age by its own
    clock. Raises InvalidRequestError."""
    if time is None:
        return ""
    if isinstance(time, str):
        try:
            time.encode()
        except UnicodeEncodeError:
            raise InvalidRequestError(f"{name} is not valid Unicode: {time!r}") from None
        return time
    time_ms = epoch_ms(name, time, now_ms=0)
    if isinstance(time, timedelta):
        return f"{-time_ms}ms"
    try:
        # As digits, the broker would take a small number for seconds.
        return (_EPOCH + time_ms * _MILLISECOND).isoformat(timespec="milliseconds")
    except OverflowError:
        raise InvalidRequestError(f"{name} must be in the years 1 to 9999, not {time!r}") from None


def _whole_ms(name: str, time: int) -> int:
    """Accept any type of integer, such as NumPy's."""
    try:
        return index(time)
    except TypeError:
        raise InvalidRequestError(
            f'{name} must be a datetime, an age as a timedelta, text such as "1h", or whole '
            f"milliseconds since the Unix epoch, not {time!r}"
        ) from None


def _datetime_ms(name: str, time: datetime) -> int:
    try:
        aware = time if time.tzinfo else time.astimezone()
    except OverflowError, ValueError:
        raise InvalidRequestError(
            f"{name}: {time!r} is out of range for the local time zone"
        ) from None
    return (aware - _EPOCH) // _MILLISECOND


def _text_ms(name: str, text: str, now_ms: int) -> int:
    # It loads the module for time zones, which most programs do not need.
    from millstream.shared.units.times import parse_age_or_timestamp_ms

    try:
        reject_months(text)
        return parse_age_or_timestamp_ms(text, now_ms)
    except (ValueError, OverflowError) as error:
        raise InvalidRequestError(f"{name}: {error}") from None
