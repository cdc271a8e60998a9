"""What members of groups did and saw, judged as it happens.

- Nobody gets records of a partition that somebody else may still use, nor one that somebody else
  has got since it was assigned (rule 25).
- A committed offset, once told or acknowledged, does not go back but by a reset, which counts up
  its generation (rules 28 and 29).
- Nothing is committed that no member of the group was given.
- In the end every record was given to somebody.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple

Place = tuple[str, int]


class Told(NamedTuple):
    """A committed offset, in the order in which offsets may follow one another."""

    generation: int
    offset: int


NOTHING = Told(0, 0)


@dataclass
class _Partition:
    # Who was given records last, and when.
    last: tuple[str, float] = ("", -1.0)
    # When it was assigned to each member last.
    assigned_at: dict[str, float] = field(default_factory=dict)
    # Offset after the last record that somebody was given.
    delivered_end: int = 0
    delivered: set[int] = field(default_factory=set)
    # The newest committed offset that somebody knows of.
    committed: Told = NOTHING


class GroupHistory:
    """The history of one group."""

    def __init__(self, name: str, *, has_members: bool = True) -> None:
        self.name = name
        self.has_members = has_members
        # What broke, as (name, text).
        self.found: list[tuple[str, str]] = []
        # Names of the members that may use a partition now, by their own clocks.
        self.holders: Callable[[Place], list[str]] = lambda _: []
        # Partitions that lost records against which nothing helps: commits go back there too.
        self.excused: set[Place] = set()
        self._partitions: dict[Place, _Partition] = {}

    def _of(self, place: Place) -> _Partition:
        return self._partitions.setdefault(place, _Partition())

    def assigned(self, member: str, place: Place, now_s: float) -> None:
        """A member was told that it has a partition."""
        self._of(place).assigned_at[member] = now_s

    def delivered(self, member: str, place: Place, offsets: list[int], now_s: float) -> None:
        """A member was given records."""
        known = self._of(place)
        other, at_s = known.last
        if other and other != member and known.assigned_at.get(member, -1.0) < at_s:
            self.note(
                "two-owners",
                f"{self.name} {place}: {other} was given records at {at_s:.3f} s, and {member}, "
                f"which had it before, at {now_s:.3f} s",
            )
        others = [one for one in self.holders(place) if one != member]
        if others:
            text = f"{self.name} {place}: {member} is given records, while {others} may use it"
            self.note("two-owners", text)
        known.last = (member, now_s)
        known.delivered_end = max(known.delivered_end, offsets[-1] + 1)
        known.delivered.update(offsets)

    @property
    def committed(self) -> dict[Place, Told]:
        """The newest committed offsets that anybody knows of."""
        return {place: known.committed for place, known in self._partitions.items()}

    def known(self, place: Place) -> Told:
        """The newest committed offset that anybody knows of; what is asked for now is no older."""
        return self._of(place).committed

    def acknowledged(self, place: Place, told: Told) -> None:
        """A commit or a reset was acknowledged."""
        known = self._of(place)
        known.committed = max(known.committed, told)

    def told(self, place: Place, told: Told, since: Told) -> None:
        """Somebody was told a committed offset; ``since`` was known when the call began."""
        known = self._of(place)
        if place in self.excused:
            known.committed = told
            return
        if told < since:
            self.note("commit-back", f"{self.name} {place}: told {told} after {since}")
        if self.has_members and told.offset > known.delivered_end:
            self.note(
                "commit-ahead",
                f"{self.name} {place}: told {told}, but only what is below {known.delivered_end} "
                "was given to anybody",
            )
        known.committed = max(known.committed, told)

    def late_commit(self, place: Place, told: Told, since: Told) -> None:
        """A commit was acknowledged. Nobody may commit for a generation that was reset when the
        call began."""
        if told.generation < since.generation:
            self.note("late-commit", f"{self.name} {place}: {told} is stored after {since}")
        self.acknowledged(place, told)

    def note(self, name: str, text: str) -> None:
        """Record a violation."""
        self.found.append((name, text))

    def missing(self, place: Place, offset: int) -> bool:
        """True if nobody was given the record."""
        return offset not in self._of(place).delivered
