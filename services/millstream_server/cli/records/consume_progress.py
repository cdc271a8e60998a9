"""Detects when a consumer has read up to the ends that the logs had when it started. Pure."""

from collections.abc import Iterable, Mapping
from typing import Protocol

Place = tuple[str, int]


class Placed(Protocol):
    """The position of a record."""

    @property
    def topic(self) -> str: ...
    @property
    def partition(self) -> int: ...
    @property
    def offset(self) -> int: ...


class EndOfLog:
    """Tracks which partitions have been read up to their ends."""

    def __init__(self, ends: Mapping[Place, int] | None, starts: Mapping[Place, int]) -> None:
        """``ends``: None to read without end. A partition that is not in ``starts`` starts at its
        end."""
        self._open: set[Place] | None = None
        self._ends: Mapping[Place, int] = ends or {}
        if ends is not None:
            self._open = {place for place, end in ends.items() if starts.get(place, end) < end}

    def passed(self, records: Iterable[Placed]) -> None:
        """Note records that were read."""
        if not self._open:
            return
        for record in records:
            place = (record.topic, record.partition)
            if place in self._open and record.offset + 1 >= self._ends[place]:
                self._open.discard(place)

    @property
    def unfinished(self) -> frozenset[Place]:
        """The partitions whose end has not been reached."""
        return frozenset(self._open or ())

    def moved_to(self, positions: Mapping[Place, int]) -> None:
        """Note the consumer's positions. They also pass offsets that have no record any more,
        because compaction or retention has removed it."""
        if self._open:
            self._open -= {place for place, at in positions.items() if at >= self._ends[place]}

    def is_reached(self, owned: Iterable[Place] | None = None) -> bool:
        """True if the end of every partition is reached. With ``owned``, the partitions of this
        member of a group, only those count; without any partition yet, the member keeps waiting."""
        if self._open is None:
            return False
        if owned is None:
            return not self._open
        mine = set(owned)
        return not self._open or (bool(mine) and not mine & self._open)
