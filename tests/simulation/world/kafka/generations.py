"""Checks the generations that the members of a classic group receive, as they arrive.

- A generation has one leader, and each member gets the assignment that the leader sent for it.
- A commit is rejected if a later generation had begun before it was sent (invariant 27).
"""

from collections.abc import Mapping

from tests.simulation.world.group_history import GroupHistory


class Generations:
    """The generations of one classic group. In assignments, a static member is identified by its
    instance id, because its member id changes. Any other member is identified by its member id,
    because a generation may have it both from before and from after its restart."""

    def __init__(self, history: GroupHistory) -> None:
        self._history = history
        self.newest = 0
        self._leaders: dict[int, str] = {}
        # By generation: every set of assignments that its leader has sent.
        self._proposals: dict[int, list[Mapping[str, bytes]]] = {}
        self._settled: set[int] = set()

    def joined(self, generation: int, newest_before: int, leader: str) -> None:
        """A join succeeded. ``newest_before`` was the newest generation when it was sent."""
        if generation < newest_before:
            self._note("generation-back", f"a member joined {generation} after {newest_before}")
        if self._leaders.setdefault(generation, leader) != leader:
            text = f"{self._leaders[generation]} and {leader} lead generation {generation}"
            self._note("two-group-leaders", text)
        self.newest = max(self.newest, generation)

    def proposed(self, generation: int, assignments: Mapping[str, bytes]) -> None:
        """The leader sends assignments. Once a member has received one, no others count."""
        if generation not in self._settled:
            self._proposals.setdefault(generation, []).append(assignments)

    def synced(self, generation: int, member: str, assignment: bytes) -> None:
        """A member received its assignment."""
        proposals = self._proposals.get(generation, [])
        matching = [one for one in proposals if one.get(member, b"") == assignment]
        self._settled.add(generation)
        if matching:
            self._proposals[generation] = matching
        else:
            text = f"{member} got {assignment!r} in generation {generation}, not as in {proposals}"
            self._note("wrong-assignment", text)

    def committed(self, generation: int, newest_before: int) -> None:
        """A commit succeeded. ``newest_before`` was the newest generation when it was sent."""
        if generation < newest_before:
            text = f"a commit of generation {generation} was accepted after {newest_before} began"
            self._note("stale-generation", text)

    def _note(self, name: str, text: str) -> None:
        self._history.note(name, f"{self._history.name}: {text}")
