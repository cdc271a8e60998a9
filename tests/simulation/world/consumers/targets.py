"""The position that a program expects, which is not always an exact offset."""

import sys
from collections.abc import Collection, Iterable
from dataclasses import dataclass

UNBOUNDED = sys.maxsize


@dataclass(eq=False, slots=True)
class Target:
    """A position between two offsets, inclusive.

    The consumer looks up the target of most seeks, and the program learns the result only from the
    next record. Everything that refers to the target then has the exact offset.
    """

    low: int
    high: int
    # False while the consumer may still be looking the offset up.
    is_resolved: bool = True
    # If set, the position is one of these offsets. The collection may still grow.
    among: Collection[int] | None = None

    @classmethod
    def at(cls, offset: int) -> "Target":
        """Return a position that is known exactly."""
        return cls(offset, offset)

    @classmethod
    def looked_up(
        cls, low: int = 0, high: int = UNBOUNDED, among: Collection[int] | None = None
    ) -> "Target":
        """Return a position that the consumer has to look up."""
        return cls(low, high, False, among)

    def __str__(self) -> str:
        if self.among is not None:
            return "a committed offset"
        if self.low == self.high:
            return str(self.low)
        return f"{self.low} to {'the end' if self.high == UNBOUNDED else self.high}"

    def resolve(self, offset: int) -> None:
        """Record that reading has continued at this offset."""
        if not self.is_resolved:
            self.low = self.high = offset
            self.is_resolved, self.among = True, None

    def nearest(self, offset: int) -> Iterable[int]:
        """Return possible positions, which include the nearest one on each side of an offset."""
        return (min(max(offset, self.low), self.high),) if self.among is None else self.among


def gaps(offset: int, targets: Iterable[Target]) -> list[range]:
    """Return the offsets between ``offset`` and the nearest target, for each side that has one.

    The offset is equivalent to a target if one of these ranges holds no record.
    """
    candidates = {candidate for target in targets for candidate in target.nearest(offset)}
    below = max((one for one in candidates if one <= offset), default=None)
    above = min((one for one in candidates if one > offset), default=None)
    return [
        *([] if below is None else [range(below, offset)]),
        *([] if above is None else [range(offset, above)]),
    ]
