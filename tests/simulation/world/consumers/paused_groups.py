"""Groups that commit once and never return, under the default rule of expiry (invariant 68).

They commit offset 0 almost a whole retention before the faults begin, so their offsets become idle
while coordinators fail and records are deleted.

- ``unread-offset-expired``: a group loses an offset only if all are below the log start.
- ``idle-group-stays``: such a group does expire.
"""

from collections.abc import Collection

from millstream_metadata.image import OFFSETS_TOPIC
from tests.simulation.world.administration import Operator
from tests.simulation.world.group_history import Place
from tests.simulation.world.plan import Plan
from tests.simulation.world.process import Process
from tests.simulation.world.world import World

# The retention is one minute.
PAUSE_S = 56.0


class PausedGroups:
    """Does nothing unless the schedule keeps offsets."""

    def __init__(self, world: World, plan: Plan, operator: Operator) -> None:
        self._world = world
        self._operator = operator
        self._coordinators = {machine.host: machine for machine in world.coordinators}
        places = [(one.name, number) for one in plan.topics for number in range(one.partitions)]
        self._places: dict[str, list[Place]] = {}
        if plan.keeps_offsets:
            self._places = {f"paused-{name}-{number}": [(name, number)] for name, number in places}
            self._places["paused-everywhere"] = places
        self._shards: dict[str, int] = {}
        self._expired: set[str] = set()
        self._found: dict[str, str] = {}

    def commit(self) -> None:
        """Commit the offsets of all groups."""
        for name, places in self._places.items():
            self._operator.commit_starts(name, places)

    def have_committed(self) -> bool:
        """Return True once all commits are acknowledged."""
        return self._operator.committed_groups == self._places.keys()

    def after_event(self, process: Process | None) -> None:
        """Look at a coordinator that has just run."""
        machine = None if process is None else self._coordinators.get(process.host)
        if not self._places or machine is None or not machine.serves:
            return
        for runtime in machine.app.shards.serving():
            for name in self._operator.committed_groups:
                group = runtime.core.state.groups.get(name)
                if group is not None:
                    self._shards[name] = runtime.lease.shard
                if self._shards.get(name) == runtime.lease.shard:
                    self._check(name, 0 if group is None else len(group.committed_offsets))
                if group is not None and group.is_dormant:
                    self._world.counts["dormant_groups"] = 1

    def _check(self, name: str, offset_count: int) -> None:
        if offset_count == len(self._places[name]) or name in self._expired:
            return
        self._expired.add(name)
        self._world.count("expired_groups")
        if not self._is_below_log_starts(name):
            self._found[name] = f"{name} has {offset_count} offsets at {self._world.loop.now:.3f} s"

    def _is_below_log_starts(self, name: str) -> bool:
        return all(self._world.start_offsets.get(place) for place in self._places[name])

    def have_expired(self, excused: Collection[Place]) -> bool:
        """Return True once only the groups are left that can resume. An ``excused`` partition may
        have lost its log start offset."""
        return all(
            name in self._expired or not self._is_below_log_starts(name)
            for name, places in self._places.items()
            if not any(place in excused for place in places)
        )

    def violations(self, excused: Collection[Place]) -> list[tuple[str, str]]:
        """Return the violations, as (name, text). The ``excused`` partitions may lose records."""
        return [
            ("unread-offset-expired", text)
            for name, text in self._found.items()
            if (OFFSETS_TOPIC, self._shards[name]) not in excused
        ]
