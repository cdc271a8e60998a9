"""Records the operations of a group's members, and checks them as they happen.

- No member receives records of a partition that another member may still use, or from which another
  member has received records since the assignment (invariant 25, one owner per partition).
- A committed offset that was returned or acknowledged never decreases, except by a reset, which
  increments its generation (invariants 28 and 29, shard ownership and committed offsets).
- No offset is committed beyond the records that were delivered to the group.
- By the end, every record was delivered to some member.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple

Place = tuple[str, int]


class Told(NamedTuple):
    """A committed offset. Tuple order is the order in which committed offsets may change."""

    generation: int
    offset: int


NOTHING = Told(0, 0)


@dataclass
class _Partition:
    # The last member that received records, and when.
    last: tuple[str, float] = ("", -1.0)
    # When the partition was last assigned to each member.
    assigned_at: dict[str, float] = field(default_factory=dict)
    # The offset after the last record that was delivered to any member.
    delivered_end: int = 0
    delivered: set[int] = field(default_factory=set)
    # The newest committed offset that any client has seen.
    committed: Told = NOTHING


class GroupHistory:
    """The history of one group."""

    def __init__(self, name: str, *, has_members: bool = True) -> None:
        self.name = name
        self.has_members = has_members
        # The violations, as (name, text).
        self.found: list[tuple[str, str]] = []
        # Names of the members that may use a partition now, by their own clocks.
        self.holders: Callable[[Place], list[str]] = lambda _: []
        # Partitions that were allowed to lose records. Their committed offsets may also decrease.
        self.excused: set[Place] = set()
        self._partitions: dict[Place, _Partition] = {}

    def _of(self, place: Place) -> _Partition:
        return self._partitions.setdefault(place, _Partition())

    def assigned(self, member: str, place: Place, now_s: float) -> None:
        """Record that a member received the assignment of a partition."""
        self._of(place).assigned_at[member] = now_s

    def delivered(self, member: str, place: Place, offsets: list[int], now_s: float) -> None:
        """Record that a member received records."""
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
        """The newest committed offsets that any client has seen."""
        return {place: known.committed for place, known in self._partitions.items()}

    def known(self, place: Place) -> Told:
        """Return the newest committed offset seen so far. A later fetch must not return an older
        one."""
        return self._of(place).committed

    def acknowledged(self, place: Place, told: Told) -> None:
        """A commit or a reset was acknowledged."""
        known = self._of(place)
        known.committed = max(known.committed, told)

    def told(self, place: Place, told: Told, since: Told) -> None:
        """Check a committed offset that a client fetched. ``since`` is the newest one that was
        known when the call began."""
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
        """Check an acknowledged commit. Its generation must not have been reset before the call
        began."""
        if told.generation < since.generation:
            self.note("late-commit", f"{self.name} {place}: {told} is stored after {since}")
        self.acknowledged(place, told)

    def note(self, name: str, text: str) -> None:
        """Record a violation."""
        self.found.append((name, text))

    def missing(self, place: Place, offset: int) -> bool:
        """Return True if the record was not delivered to any member."""
        return offset not in self._of(place).delivered
