"""Random schedules in which the members of the quorum change amid all other faults.

Any leader may change its membership at any moment, without the checks of the controller. Removed
nodes keep running and stay connected, and may be added again with their old folder or a new one.
At the end, the quorum must first make progress while as many voters as possible stay down.
"""

from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass
from functools import partial
from itertools import combinations, permutations
from typing import Any

from millstream_raft.joining.disk_recovery import NotRecoverable
from millstream_raft.joining.new_member import CannotJoin, joining_point
from millstream_raft.storage.directory import format_non_voting
from tests.fakes.crash_files import CrashFiles
from tests.fakes.raft_cluster import LayeredNode
from tests.fakes.raft_layer_schedule import LayerSchedule
from tests.fakes.raft_membership import add, member_node, move, promote, remove, report_from
from tests.fakes.raft_membership_oracle import MembershipOracle
from tests.fakes.raft_schedule import Schedule
from tests.fakes.raft_timed_schedule import TimedSchedule
from tests.fakes.raft_witness import Violation

#: The nodes that a schedule has in addition to its initial voters.
SPARE_NODES = 2
#: The time in which a timed schedule must make progress.
_PROGRESS_MS = 30_000
Change = Callable[[LayeredNode, int], bool]


@dataclass
class _Joining:
    """A stopped node that waits for a new folder, and the entry that must be committed first."""

    node: int
    entry: str = ""


class MembershipSchedule(LayerSchedule):
    """Starts with ``voters`` voters. ``options`` are passed to each ``LayeredNode``."""

    length = 250

    def __init__(self, seed: int, voters: int, **options: Any) -> None:
        initial = range(1, voters + 1)
        make = partial(member_node, voters=initial, **options)
        super().__init__(seed, max(4, voters + SPARE_NODES), make)
        self.initial_voters = voters
        self.oracle = MembershipOracle(initial, self.witness.views)
        self.witness: Any = self.oracle
        self.cluster.witness = self.oracle
        self.joining: _Joining | None = None
        #: Nodes that were promoted in their non-voting period, which the controller never does.
        self.promoted_early: set[int] = set()
        #: How often a leader is cut off right after a change or its election. Uncommitted
        #: changes, and terms without a committed entry, are where the known flaws are.
        self.interrupting = self.chance.choice((0.1, 0.3, 0.6))
        #: Nodes that stay disconnected for long, so that they miss several changes. A leader among
        #: them receives no requests for changes, so its membership stays committed but outdated.
        self.away: set[int] = set()
        for event, weight in (
            (self.recover, 2),
            (self.add_learner, 3),
            (self.promote_learner, 4),
            (self.remove_member, 2),
            (self.move_member, 0.3),
            (self.step_down, 0.3),
            (self.go_away, 0.4),
            (self.come_back, 0.4),
            (self.stop_to_wipe, 1),
            (self.format_to_join, 4),
        ):
            self.events.append(event)
            self.weights.append(weight * 3 ** self.chance.uniform(-1, 1))

    # Events.

    def recover(self) -> None:
        """Let the connected nodes elect a leader and commit, even over slow links. A change needs
        the previous one to be committed, so a schedule would otherwise have very few."""
        network = self.cluster.network
        held, network.held = network.held, set()
        try:
            if self.chance.random() < 0.5:
                self.join_all()
            if not any(map(self.leads_many, self.up)):
                self.stand()
            self.commit_pending()
        finally:
            network.held = held

    def stand(self) -> None:
        """A node stands for election, usually one that considers itself a voter."""
        voters = [node for node in self.up if node in self.oracle.effective(node).voters]
        is_voter = voters and self.chance.random() < 0.9
        self.cluster[self.chance.choice(voters if is_voter else self.up)].campaign()

    def add_learner(self) -> None:
        if (leader := self.some_leader()) is not None:
            self.change(add, leader, self.outside_of(leader))

    def promote_learner(self) -> None:
        if (leader := self.some_leader()) is not None:
            self.change(promote, leader, leader.core.membership.learners.keys())

    def remove_member(self) -> None:
        if (leader := self.some_leader()) is not None:
            self.change(remove, leader, leader.core.membership.members.keys() - {leader.node_id})

    def move_member(self) -> None:
        if (leader := self.some_leader()) is not None:
            self.change(move, leader, leader.core.membership.members.keys())

    def step_down(self) -> None:
        if (leader := self.some_leader()) is not None:
            with self.cluster.watched(leader):
                leader.core.step_down()

    def go_away(self) -> None:
        node = self.some_node()
        if self.is_quorum(set(self.cluster.ids) - self.away - {node}):
            self.send_away(node)

    def come_back(self) -> None:
        if self.away:
            self.away.remove(self.chance.choice(sorted(self.away)))

    def stop_to_wipe(self) -> None:
        """An operator stops a node that some leader does not list. That leader may be deposed, so
        the node may be a member, which ``joining_point`` must notice."""
        if (leader := self.some_leader()) is not None and (outside := self.outside_of(leader)):
            self.wipe(self.chance.choice(sorted(outside)))

    def wipe(self, node: int) -> None:
        """Stop a node, and begin to format it for joining."""
        if self.joining is not None:
            return
        if node in self.up:
            self.crash(node)
        for other in self.up:  # Its last messages arrive before the command has finished.
            self.cluster.network.deliver(node, other)
        self.joining = _Joining(node)
        if self.chance.random() < 0.7:
            self.format_to_join()

    def format_to_join(self) -> None:
        """Continue ``format --join``: commit an entry, and then request reports. The command may
        reach only one side of a network partition."""
        joining = self.joining
        if joining is None:
            return
        if not self.cluster.acks.get(joining.entry) and (leader := self.some_leader()) is not None:
            joining.entry = self.put_one(leader)
            self.commit_pending()
        if not self.cluster.acks.get(joining.entry):
            return
        # A leader that is away is the most misleading contact.
        contact = min(filter(self.leads, self.away), default=self.some_node())
        reached = self.joined[contact] | {contact} if self.chance.random() < 0.5 else self.up
        reports = {node: report_from(self.cluster[node]) for node in self.up if node in reached}
        try:
            point = joining_point(joining.node, reports)
        except NotRecoverable:
            return
        except CannotJoin:
            self.joining = None
            return
        self.disks[joining.node] = files = CrashFiles()
        format_non_voting("/raft", "sim", joining.node, point.initial_voter_ids, files, point)
        leader_report = reports[point.leader_id]
        self.oracle.formatted(joining.node, leader_report.term, leader_report.commit_index)
        self.happened["formatted"] += 1
        self.joining = None
        self.away.discard(joining.node)
        self.start(joining.node)
        self.look()
        if self.chance.random() < 0.5 and (leader := self.some_leader()) is not None:
            self.change(add, leader, self.outside_of(leader) & {joining.node})

    # Implementation of the events.

    def some_leader(self) -> LayeredNode | None:
        leaders = [node for node in self.up if self.leads(node)]
        return self.cluster[self.chance.choice(leaders)] if leaders else None

    def outside_of(self, leader: LayeredNode) -> set[int]:
        return set(self.cluster.ids) - leader.core.membership.members.keys()

    def leads_many(self, node: int) -> bool:
        reached = self.joined[node] | {node}
        return self.leads(node) and self.oracle.effective(node).has_majority_in(reached)

    def put_one(self, leader: LayeredNode) -> str:
        self.values += 1
        leader.put(f"v{self.values}")
        return f"v{self.values}"

    def change(self, change: Change, leader: LayeredNode, candidates: Collection[int]) -> bool:
        """Ask a leader to make a change to one of the candidates. Return True if it does."""
        if not candidates or leader.node_id in self.away:
            return False
        node = self.chance.choice(sorted(candidates))
        if not change(leader, node):
            return False
        self.look()
        self.happened["changed"] += 1
        if change is promote and (node in self.disks or self.cluster[node].core.non_voting_until):
            self.promoted_early.add(node)
        if change is remove and self.chance.random() < 0.3:
            self.send_away(node)  # It misses its removal.
        if self.chance.random() < self.interrupting:
            leader.tick()
            self.interrupt(leader)
        elif self.chance.random() < 0.6:
            self.commit_pending()
            if change is remove and self.chance.random() < 0.5:
                self.wipe(node)
            elif change is add and any(map(self.leads, self.away)):
                self.wipe(node)  # A mistake that the deposed leader cannot notice.
        return True

    def commit_pending(self) -> None:
        self.cluster.step(self.up, rounds=3, wait_ms=30)
        self.look()

    def interrupt(self, leader: LayeredNode) -> None:
        """Deliver a leader's messages to a few nodes, and then cut it off from the others."""
        others = [node for node in self.up if node != leader.node_id]
        reached = self.chance.sample(others, self.chance.randint(0, len(others) // 2))
        for node in others:
            if node in reached:
                self.cluster.network.deliver(leader.node_id, node)
                self.cluster.network.deliver(node, leader.node_id)
            self.disconnect(leader.node_id, node)
            self.cluster.network.lose(leader.node_id, node)
        leader.tick()
        self.look()
        heirs = sorted(leader.core.membership.voters.keys() & others)
        if heirs and self.chance.random() < 0.7:
            self.rush(self.cluster[self.chance.choice(heirs)])

    def rush(self, heir: LayeredNode) -> None:
        """Elect a node, which tries to change its voters before it has committed anything."""
        heir.campaign()
        for node in self.up:
            self.cluster.network.deliver(heir.node_id, node)
        for node in self.up:
            self.cluster.network.deliver(node, heir.node_id)
        if not heir.leads:
            return
        self.happened["rushed"] += 1
        membership = heir.core.membership
        if membership.learners and self.chance.random() < 0.5:
            changed = self.change(promote, heir, membership.learners.keys())
        else:
            changed = self.change(remove, heir, membership.voters.keys() - {heir.node_id})
        if not changed and self.chance.random() < 0.5:
            self.interrupt(heir)

    def send_away(self, node: int) -> None:
        self.away.add(node)
        self.cut([node], self.cluster.ids)

    def connect(self, one: int, other: int) -> None:
        if self.away.isdisjoint((one, other)):
            super().connect(one, other)

    def start(self, node: int) -> None:
        if self.joining is None or node != self.joining.node:
            super().start(node)

    # The oracle.

    def look(self) -> None:
        Schedule.look(self)
        self.oracle.look({node: self.cluster[node] for node in self.up})

    # The end of the schedule.

    def heal(self) -> None:
        """Require progress, first with some voters down, and then with all nodes."""
        self.start_all()
        able = self.able_voters()
        if not self.is_quorum(able):
            self.happened["progress_waived"] += 1
            return
        # Prefer the nodes with the newest logs, whose absence is the hardest to tolerate.
        order = self.chance.sample(self.cluster.ids, len(self.cluster.ids))
        if self.chance.random() < 0.7:
            order.sort(key=lambda node: self.cluster[node].entries()[-1][::-1], reverse=True)
        voters = frozenset().union(*(members.voters for members in self.oracle.possible()))
        for node in order:
            if node in voters and self.is_quorum(able - {node}):
                able.discard(node)
                self.crash(node)
                self.happened["stayed_down"] += 1
        self.make_progress("no progress with a minority down")
        self.start_all()
        self.make_progress("never settled")

    def start_all(self) -> None:
        """Start all nodes, and give them new connections to each other."""
        self.joining = None
        self.away.clear()
        for node in self.up:
            self.cluster[node].files.crash_at = None
        self.stop_leavers()
        for node in list(self.disks):
            self.start(node)
        self.cluster.network.held.clear()
        self.cut(self.cluster.ids, self.cluster.ids)
        self.join_all()

    def able_voters(self) -> set[int]:
        """Return the running nodes, except those that were promoted early and cannot vote yet."""
        early = {node for node in self.promoted_early if self.cluster[node].core.non_voting_until}
        return set(self.up) - early

    def is_quorum(self, nodes: Collection[int]) -> bool:
        """Return True if the nodes are a majority of both the old and the new voters."""
        return all(members.has_majority_in(nodes) for members in self.oracle.possible())

    def make_progress(self, violation: str) -> None:
        """Run until a new value is committed and all running members have applied it."""
        value = ""
        for _ in self.undisturbed():
            if (leader := self.settled_leader()) is None:
                continue
            if value in leader.log:
                self.look()
                return
            value = self.put_one(leader)
        raise Violation(violation, f"up: {self.up}, {self.positions()}")

    def undisturbed(self) -> Iterable[None]:
        """Run the nodes, and yield every few steps. Elections are triggered explicitly here, so the
        next node stands whenever nothing changes any more. It stands twice, because a node with an
        outdated membership may have entered the same term without asking it for a vote."""
        for node in sorted(self.up * 2) * 2:
            seen = []
            while (positions := self.positions()) not in seen:
                seen.append(positions)
                self.cluster.step(self.up, rounds=4)
                yield
            self.cluster[node].campaign()

    def settled_leader(self) -> LayeredNode | None:
        """Return the newest leader, if all of its running members have applied its whole log."""
        leaders = [self.cluster[node] for node in self.up if self.cluster[node].is_current]
        if not leaders:
            return None
        leader = max(leaders, key=_term)
        members = self.oracle.effective(leader.node_id).ids.intersection(self.up)
        states = {(self.cluster[node].term, self.cluster[node].applied_index) for node in members}
        return leader if states == {(leader.term, leader.last_index)} else None

    def members(self) -> Iterable[int]:
        return () if self.happened["progress_waived"] else self.oracle.memberships[-1].ids


class TimedMembershipSchedule(MembershipSchedule, TimedSchedule):
    """The nodes start elections by their own timeouts, so removed nodes can disturb the others."""

    length = 80

    def stand(self) -> None:
        """Wait for an election timeout."""
        self.run(600)

    def heal(self) -> None:
        """Before anything is healed, a connected majority must elect a leader and keep it."""
        self.stop_leavers()
        for node in self.up:
            self.cluster[node].files.crash_at = None
        self.cluster.network.held.clear()
        if self.connected_majority():
            self.keep_one_leader()
        super().heal()

    def connected_majority(self) -> bool:
        able, cut = sorted(self.able_voters()), self.cluster.network.cut
        groups = (group for size in range(len(able)) for group in combinations(able, size + 1))
        return any(
            cut.isdisjoint(permutations(group, 2)) and self.is_quorum(group) for group in groups
        )

    def undisturbed(self) -> Iterable[None]:
        for _ in range((_PROGRESS_MS + self.lengthening_ms()) // 100):
            self.run(100)
            yield


def _term(node: LayeredNode) -> int:
    return node.term
