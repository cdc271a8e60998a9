"""Random schedules for the safety layer, with its transport's behavior and stricter checks.

A broken connection loses only its last messages. Earlier ones may have arrived and still wait to be
processed, even if their sender has crashed since. They are processed before any message of a later
connection (``RaftServicer`` accepts only a voter's newest stream).
"""

from collections.abc import Callable
from typing import Any

from tests.fakes.raft_invariants import Invariants
from tests.fakes.raft_schedule import Schedule
from tests.fakes.raft_witness import Violation


class LayerSchedule(Schedule):
    """A schedule in which voters also suffer power failures and queues overflow."""

    def __init__(self, seed: int, count: int, make: Callable[..., Any]) -> None:
        super().__init__(seed, count, make, power_loss=True, overflow=True)
        self.invariants = Invariants()
        #: Leaders that resigned and are still up.
        self.leaving: set[int] = set()
        for event, weight in ((self.leave, 0.7), (self.stop_leaver, 1.5)):
            self.events.append(event)
            self.weights.append(weight * 4 ** self.chance.uniform(-1, 1))

    # Events.

    def leave(self) -> None:
        """A leader is stopping, and resigns."""
        leaders = [node for node in self.up if self.cluster[node].leads]
        if leaders:
            node = self.chance.choice(leaders)
            self.cluster[node].leave()
            self.leaving.add(node)

    def stop_leaver(self) -> None:
        """Stop the process of a leader that resigned earlier."""
        if self.leaving:
            self.crash(self.chance.choice(sorted(self.leaving)))

    # Implementation of the events.

    def disconnect(self, one: int, other: int) -> None:
        links = self.cluster.network.links
        arrived = {link: self.beginning(link) for link in ((one, other), (other, one))}
        super().disconnect(one, other)
        links.update(arrived)

    def connect(self, one: int, other: int) -> None:
        if one != other and one not in self.disks and other not in self.disks:
            for here, there in ((one, other), (other, one)):
                if there not in self.joined[here]:
                    self.cluster.network.deliver(here, there)
        super().connect(one, other)

    def crash(self, node: int) -> None:
        links = self.cluster.network.links
        arrived = {link: self.beginning(link) for link in links if link[0] == node}
        super().crash(node)
        self.leaving.discard(node)
        links.update((link, queue) for link, queue in arrived.items() if link[1] not in self.disks)

    def beginning(self, link: tuple[int, int]) -> list[Any]:
        """Return a random prefix of a link's messages, as those that have already arrived."""
        queue = self.cluster.network.links.get(link, [])
        return queue[: self.chance.randint(0, len(queue))]

    def heal(self) -> None:
        self.stop_leavers()
        super().heal()

    def stop_leavers(self) -> None:
        """Stop the leaders that resigned, since they never stand for election until they
        restart."""
        for node in sorted(self.leaving):
            self.crash(node)

    # The oracle.

    def look(self) -> None:
        super().look()
        down = {node: self.witness.views[node] for node in self.disks}
        up = {node: self.cluster[node] for node in self.up}
        for broken in self.invariants.broken(up, down):
            raise Violation(*broken)
