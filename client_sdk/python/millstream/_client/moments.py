"""Converts the points in time that applications pass as arguments.

The parser of texts is imported on first use. It loads the module for time zones, which most
programs do not need.
"""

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

    Without a zone, a datetime or a text is in local time. An age counts back from ``now_ms`` or
    this machine's clock. Raises InvalidRequestError.
    """
    if isinstance(time, datetime):
        time_ms = _datetime_ms(name, time)
    elif isinstance(time, (timedelta, str)):  # A union would be built for each record.
        now_ms = _now_ms() if now_ms is None else now_ms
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
        from millstream.shared.units.times import is_local_time

        try:
            time.encode()
        except UnicodeEncodeError:
            raise InvalidRequestError(f"{name} is not valid Unicode: {time!r}") from None
        if not is_local_time(time):
            return time
    if isinstance(time, timedelta):
        return f"{-epoch_ms(name, time, now_ms=0)}ms"
    time_ms = epoch_ms(name, time)
    try:
        # As digits, the broker would take a small number for seconds.
        return (_EPOCH + time_ms * _MILLISECOND).isoformat(timespec="milliseconds")
    except OverflowError:
        raise InvalidRequestError(f"{name} must be in the years 1 to 9999, not {time!r}") from None


def stored_time_text(name: str, time: Time | None) -> str:
    """Like ``time_text``, but a text such as ``"today"`` remains relative, and gets the local zone.
    Raises InvalidRequestError."""
    from millstream.shared.units.times import with_local_zone

    text = time_text(name, time)
    return with_local_zone(time, _now_ms()) if isinstance(time, str) else text


def received_time_text(text: str) -> str:
    """Name the zone of a stored time that has none, because the brokers read it as UTC."""
    from millstream.shared.units.times import is_ambiguous

    return f"{text} UTC" if is_ambiguous(text, _now_ms()) else text


def require_zone(name: str, text: str) -> None:
    """Check the time to which a group is moved. Raises InvalidRequestError."""
    from millstream.shared.units import times

    try:
        times.require_zone(text, _now_ms())
    except ValueError as error:
        raise InvalidRequestError(f"{name}: {error}") from None


def _now_ms() -> int:
    return time_ns() // 1_000_000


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
    from millstream.shared.units.times import parse_age_or_timestamp_ms

    try:
        reject_months(text)
        return parse_age_or_timestamp_ms(text, now_ms)
    except (ValueError, OverflowError) as error:
        raise InvalidRequestError(f"{name}: {error}") from None
