"""Removes the guesses for logs from the locations of a field.

The extraction lists everything that a name may mean in a log line. In the event
``{"level": "warn", "severity": 3, "extra": {"level": 7}}``, it finds ``level`` three times, and
ranks the first. Only that first occurrence remains, without its rank.
"""

from collections.abc import Callable, Iterable

from millstream_server.logs.fields.extraction.locations import (
    FieldLocation,
    Kind,
    Occurrence,
    Source,
)

#: Given the name of a field, returns what remains of a location, or None if nothing does.
LocationRule = Callable[[str, FieldLocation], FieldLocation | None]

_INFERRED = (Source.LAYER_LEVEL, Source.TEXT, Source.HEADING, Source.STACK_TRACE)


def written_location(_name: str, location: FieldLocation) -> FieldLocation | None:
    """Keep the values that a record has under a name or an alias, without interpreting them."""
    if location.source in _INFERRED:
        return None
    is_zero_member = location.kind is Kind.ZERO_ID and location.source is Source.LAYER
    return location._replace(rank=None, kind=Kind.SCALAR if is_zero_member else location.kind)


def event_location(name: str, location: FieldLocation) -> FieldLocation | None:
    """Keep only the member, the header or the key with this very name. An event that is no object
    has no members, and its text is its message."""
    if location.source is Source.TEXT:
        return location
    if location.source is Source.KEY:
        return location._replace(is_event_key=True)
    if location.alias or (location.source is Source.LAYER and ".".join(location.path) != name):
        return None
    return written_location(name, location)


def kept_by(rule: LocationRule, name: str, found: Iterable[Occurrence]) -> list[Occurrence]:
    """Apply a rule to the occurrences in one line."""
    return [(kept, value) for location, value in found if (kept := rule(name, location))]
