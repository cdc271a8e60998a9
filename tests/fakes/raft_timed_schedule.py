"""Random schedules in which voters start elections by themselves, with production timeouts.

Links also fail in only one direction: some voters cannot connect to a voter's port, while it still
reaches them through its own connections. These schedules check liveness rather than data loss. A
connected, undisturbed majority must elect one leader and keep it. Once all voters are connected,
they must all follow that leader.
"""

from collections.abc import Callable
from itertools import combinations, permutations
from typing import Any

from tests.fakes.raft_layer_schedule import LayerSchedule
from tests.fakes.raft_witness import Violation

#: Settings for ``RaftConfig``, so that heartbeats and failure detection work as in production.
TIMES = {
    "heartbeat_interval_ms": 80,
    "election_timeout_min_ms": 300,
    "election_timeout_max_ms": 600,
    "leader_fallback_ms": 1_000,
}
_STEP_MS = 25
#: The time in which a connected majority must elect a leader, and how long it must then keep it.
_AGREE_MS = 6_000
_KEEP_MS = 2_000
#: Voters that have lengthened their timeouts get the additional time for this many elections.
_LENGTHENED_ELECTIONS = 4
#: The time in which all voters must catch up. Backtracking takes one heartbeat per entry.
_FOLLOW_MS = 20_000


class TimedSchedule(LayerSchedule):
    """A schedule with real timeouts. ``make`` creates nodes with ``TIMES`` and the tested rules."""

    length = 60

    def __init__(self, seed: int, count: int, make: Callable[..., Any]) -> None:
        super().__init__(seed, count, make)
        weights = dict(zip(self.events, self.weights, strict=True))
        del weights[self.stand]
        del weights[self.stand_again]
        del weights[self.tick]
        for event, weight in ((self.pass_time, 10), (self.deafen, 2)):
            weights[event] = weight * 4 ** self.chance.uniform(-1, 1)
        self.events, self.weights = list(weights), list(weights.values())

    def stand(self) -> None:
        """Only advance the clock, since voters start elections by their own timeouts."""
        self.pass_time()

    def calm(self) -> None:
        """Advance the clock without faults."""
        self.run(self.chance.randint(50, 1_500))

    def pass_time(self) -> None:
        """Advance the clock briefly."""
        self.run(self.chance.randint(1, 10) * _STEP_MS)

    def deafen(self) -> None:
        """A voter no longer receives messages from some or all of the others."""
        deaf = self.some_node()
        others = [node for node in self.cluster.ids if node != deaf]
        for other in self.chance.sample(others, self.chance.randint(1, len(others))):
            self.break_one_way(other, deaf)

    def break_one_way(self, here: int, there: int) -> None:
        """Break the stream from ``here`` to ``there``, and prevent new ones."""
        self.cluster.network.cut.add((here, there))
        self.cluster.network.lose(here, there)
        if here not in self.disks and there in self.joined[here]:
            self.joined[here].discard(there)
            self.cluster[here].disconnected(there)

    def run(self, milliseconds: int) -> None:
        """Advance the clock, and step all running voters."""
        for _ in range(max(1, milliseconds // _STEP_MS)):
            self.cluster.step(self.up, rounds=1, wait_ms=_STEP_MS)

    # The end of the schedule.

    def heal(self) -> None:
        """First let time pass without healing, and then start and connect all voters."""
        self.stop_leavers()
        for node in self.up:
            self.cluster[node].files.crash_at = None
        self.cluster.network.held.clear()
        if self.connected_majority():
            self.keep_one_leader()
        for node in list(self.disks):
            self.start(node)
        self.cut(self.cluster.ids, self.cluster.ids)
        for one in self.cluster.ids:
            self.connect_all(one)
        for _ in range((_FOLLOW_MS + self.lengthening_ms()) // _STEP_MS):
            self.run(_STEP_MS)
            if self.settled():
                return
        raise Violation("never settled")

    def connected_majority(self) -> bool:
        """Return True if a majority of the voters are running and can all reach one another."""
        enough = len(self.cluster.ids) // 2 + 1
        cut = self.cluster.network.cut
        return any(
            cut.isdisjoint(permutations(group, 2)) for group in combinations(self.up, enough)
        )

    def keep_one_leader(self) -> None:
        """A leader that reaches a majority must not be deposed by voters that cannot receive its
        messages or send to it (section 4.2.3)."""
        self.run(_AGREE_MS)
        if self.lengthening_ms():
            self.run(self.lengthening_ms())
        newest = self.newest_leader()
        if newest is None:
            raise Violation("a connected majority has no leader")
        for _ in range(_KEEP_MS // _STEP_MS):
            self.run(_STEP_MS)
            if self.newest_leader() != newest:
                raise Violation("a connected majority does not keep its leader")

    def lengthening_ms(self) -> int:
        """Return the additional time that elections need after many quick terms."""
        factor = max((self.cluster[node].core._backoff.factor for node in self.up), default=1)
        return round(_LENGTHENED_ELECTIONS * (factor - 1) * TIMES["election_timeout_max_ms"])

    def newest_leader(self) -> tuple[int, int] | None:
        """Return the highest term that has a leader, and that leader."""
        leaders = [(self.cluster[node].term, node) for node in self.up if self.cluster[node].leads]
        return max(leaders, default=None)
