"""Shows times in the time zone of this computer."""

from datetime import datetime

from millstream.shared.search.local_buckets import local

MINUTE_MS = 60_000


def zone_name(moment: datetime) -> str:
    """Return the name of a time zone, such as ``CET`` or ``UTC+04``."""
    name = moment.tzname() or ""
    return name if name.isalpha() else f"UTC{name}"


def describe_time(timestamp_ms: int) -> str:
    """Return a date and a time for use in a sentence."""
    moment = local(timestamp_ms)
    return f"{moment:%Y-%m-%d %H:%M:%S} {zone_name(moment)}" if moment else str(timestamp_ms)
