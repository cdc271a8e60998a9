"""The values of one field in one line."""

from collections.abc import Sequence
from typing import Any

from millstream_server.logs.fields.extraction.locations import (
    FieldLocation,
    Kind,
    Occurrence,
    Position,
    Role,
    Source,
)
from millstream_server.logs.fields.extraction.members import as_text
from millstream_server.logs.fields.own_values.precedence import Roles, without_copies
from millstream_server.logs.formats.level_names import standard_name

_COMPUTED = FieldLocation(Source.COMPUTED)


class LineValues:
    """Occurrences with their roles."""

    __slots__ = ("_roles", "occurrences", "own")

    def __init__(self, occurrences: Sequence[Occurrence], roles: Roles) -> None:
        #: These include the occurrences that have no role.
        self.occurrences = occurrences
        self._roles = roles
        own = [
            (location, value)
            for location, value in occurrences
            if roles.get(location) is Role.OWN and location.kind is not Kind.OBJECT
        ]
        if len(own) > 1:
            order = {location: index for index, location in enumerate(roles)}
            own = without_copies(sorted(own, key=lambda each: order[each[0]]))
            if own[0][0].rank is not None:  # A line has one level.
                del own[1:]
        #: The own values other than objects, as they are written, with the main value first.
        self.own: list[Occurrence] = own

    @classmethod
    def computed(cls, text: str | None, rank: int | None = None) -> "LineValues":
        """Return the only value of a field that is not read from the record."""
        location = _COMPUTED._replace(rank=rank)
        return cls([] if text is None else [(location, text)], {location: Role.OWN})

    @property
    def rank(self) -> int | None:
        """The rank of the level, if the field has a known one."""
        return self.own[0][0].rank if self.own else None

    @property
    def own_texts(self) -> list[str]:
        """The own values. Only an array repeats a value. A known level has its standard name."""
        return [own_text(location, value) for location, value in self.own]

    @property
    def nullable_texts(self) -> list[str | None]:
        """Like ``own_texts``, with None for null."""
        return [
            None if value is None else own_text(location, value) for location, value in self.own
        ]

    @property
    def listed_texts(self) -> list[str]:
        """Like ``own_texts``, but an array's nulls keep their positions among its elements."""
        if len(self.own) <= 1:
            return self.own_texts
        locations = {location for location, _ in self.own if location.position is Position.ELEMENT}
        elements = (each for each in self.occurrences if each[0] in locations)
        return [own_text(*(next(elements) if each[0] in locations else each)) for each in self.own]

    @property
    def main_text(self) -> str | None:
        """The first of ``own_texts``, unless the value is null."""
        return own_text(*self.own[0]) if self.own and self.own[0][1] is not None else None

    def found(self, *, with_mentions: bool, with_displaced: bool = False) -> list[Occurrence]:
        """Return the occurrences that a condition sees."""
        return [
            (location, value)
            for location, value in self.occurrences
            if is_seen(
                location,
                self._roles.get(location),
                with_mentions=with_mentions,
                with_displaced=with_displaced,
            )
        ]

    def texts(self, *, with_mentions: bool, with_displaced: bool = False) -> list[str]:
        """Return every text that a condition compares."""
        found = self.found(with_mentions=with_mentions, with_displaced=with_displaced)
        texts = [as_text(value) for location, value in found if location.kind is not Kind.OBJECT]
        # Readers do not see a line break at the end of a value.
        return texts + [text.rstrip("\r\n") for text in texts if text.endswith("\n")]

    def exists(self, *, with_mentions: bool) -> bool:
        """True if the field has a value other than null. A level that a format implies counts if
        any location names a level."""
        with_mentions |= self.rank is not None
        return any(is_present(location) for location, _ in self.found(with_mentions=with_mentions))


NO_VALUES = LineValues((), {})


def own_text(location: FieldLocation, value: Any) -> str:
    """Return the text under which an own value is counted."""
    return as_text(value) if location.rank is None else standard_name(location.rank)


def is_seen(
    location: FieldLocation, role: Role | None, *, with_mentions: bool, with_displaced: bool = False
) -> bool:
    """True if conditions on texts, and ``field=*``, see the values at a location."""
    if role is None or location.source is Source.LAYER_LEVEL:
        return False
    if role is Role.DISPLACED:
        return with_mentions or with_displaced
    return with_mentions or role is not Role.MENTION


def is_present(location: FieldLocation) -> bool:
    """True if ``field=*`` accepts the values at a location."""
    return location.kind in (Kind.SCALAR, Kind.OBJECT)
