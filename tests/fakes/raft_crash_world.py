"""Three voters that crash at chosen operations and restart, with checks of Raft's guarantees.

Besides lost acknowledged writes, the checks verify that no voter votes twice in a term, that every
voter recovers the state that its messages promised, and that it loads only data that was written.
A node's membership must always be the newest one in its files.
"""

from collections.abc import Callable
from contextlib import suppress
from random import Random

from millstream_raft.directory_errors import RaftDirectoryError
from millstream_raft.joining.disk_recovery import NotRecoverable, RecoveryPoint
from millstream_raft.joining.new_member import CannotJoin, joining_point
from millstream_raft.raft_messages import RaftEnvelope, RequestVote, VoteGranted
from millstream_raft.storage.directory import format_node, format_non_voting, is_formatted
from tests.fakes.crash_files import Crash
from tests.fakes.raft_cluster import (
    SCENARIO_RULES,
    Cluster,
    LayeredNode,
    NodeStopped,
    establish,
)
from tests.fakes.raft_membership import add, move, promote, remove, report_from
from tests.fakes.raft_membership_oracle import Members, members_of, memberships_in
from tests.fakes.traced_files import Loss, Trace, TracedFiles

VOTERS = (1, 2, 3)
#: Small messages, so that appends and snapshots come in several pieces.
_SETTINGS = {"append_bytes_max": 400, "snapshot_part_bytes": 64}


class Watch:
    """Records everything that the voters have promised and written."""

    def __init__(self) -> None:
        self.violations: list[str] = []
        self.votes: dict[tuple[int, int], int] = {}
        self.leaders: dict[int, int] = {}
        self.written: dict[tuple[int, int], bytes] = {}
        self.states: dict[int, list[str]] = {}
        #: By voter: its term and the last entry of its log when it last sent something.
        self.promised: dict[int, tuple[int, tuple[int, int]]] = {}
        #: The committed memberships, and by node the state in which ``format --join`` started it.
        self.memberships = {Members(0, frozenset(VOTERS))}
        self.joined_at: dict[int, RecoveryPoint] = {}

    def blame(self, violation: str) -> None:
        """Note a violation."""
        self.violations.append(violation)

    def voted(self, node: int, term: int, candidate: int) -> None:
        """Record that a voter sent a vote."""
        if self.votes.setdefault((node, term), candidate) != candidate:
            self.blame(f"double vote of {node} in term {term}")

    def applied(self, node: int, index: int, state: list[str]) -> None:
        """A voter applied an entry or loaded a state."""
        if self.states.setdefault(index, list(state)) != state:
            self.blame(f"{node} has another state at {index}")

    def look(self, node: "CrashNode") -> None:
        """Record the entries that a running voter has written."""
        for entry in reversed(node.journal.entries):
            if (entry.index, entry.term) in self.written:
                break
            self.written[entry.index, entry.term] = entry.command
        if node.leads and self.leaders.setdefault(node.term, node.node_id) != node.node_id:
            self.blame(f"two leaders in term {node.term}")
        self._check_membership(node)

    def wiped(self, node: int, point: RecoveryPoint) -> None:
        """A removed node gets a new folder, which is not bound by the promises of the old one."""
        self.joined_at[node] = point
        self.promised.pop(node, None)
        self.votes = {key: vote for key, vote in self.votes.items() if key[0] != node}

    def _check_membership(self, node: "CrashNode") -> None:
        found = memberships_in(node.journal.entries)
        self.memberships.update(one for one in found if one.at <= node.applied_index)
        point = self.joined_at.get(node.node_id)
        known_index = max(node.journal.entries[0].index, point.index if point else 0)
        found += (one for one in self.memberships if one.at <= known_index)
        if members_of(node.core.membership) != max(found, key=lambda one: one.at):
            self.blame(f"{node.node_id} has another membership than its files")
        if point and node.last_index < point.index and not node.core.non_voting_until:
            self.blame(f"{node.node_id} may vote before it has caught up")

    def loaded(self, node: "CrashNode") -> None:
        """Compare a voter's loaded state with its earlier writes and promises."""
        for entry in node.journal.entries:
            if self.written.get((entry.index, entry.term), entry.command) != entry.command:
                self.blame(f"{node.node_id} loaded another entry at {entry.index}")
        self._check_membership(node)
        if node.node_id not in self.promised:
            return
        term, (index, entry_term) = self.promised[node.node_id]
        if node.term < term:
            self.blame(f"{node.node_id} forgot term {term}")
        kept = {entry.index: entry.term for entry in node.journal.entries}
        replaced = any(at <= index and found > entry_term for at, found in kept.items())
        in_snapshot = index <= node.journal.entries[0].index
        if not in_snapshot and kept.get(index) != entry_term and not replaced:
            self.blame(f"{node.node_id} forgot entry {index}")


class CrashNode(LayeredNode):
    """A voter whose promises are watched."""

    def __init__(self, cluster: Cluster, node_id: int, files: TracedFiles, watch: Watch) -> None:
        self.watch = watch
        self.joined: set[int] = set()
        super().__init__(cluster, node_id, files, SCENARIO_RULES)
        self.joined = set(cluster.ids) - {node_id}

    def send(self, peer: int, envelope: RaftEnvelope) -> bool:
        if self.files.crashed:
            return False
        match envelope.message:
            case VoteGranted(term):
                self.watch.voted(self.node_id, term, peer)
            case RequestVote(term, _, _):
                self.watch.voted(self.node_id, term, self.node_id)
        last = self.journal.entries[-1]
        self.watch.promised[self.node_id] = (envelope.sender_term, (last.index, last.term))
        return super().send(peer, envelope)

    def apply(self, index: int, content: bytes) -> list[bytes]:
        results = super().apply(index, content)
        self.watch.applied(self.node_id, index, self.log)
        return results

    def restore(self, index: int, state: bytes) -> None:
        super().restore(index, state)
        self.watch.applied(self.node_id, index, self.log)


class CrashWorld:
    """A cluster that keeps running while voters crash. ``crash`` is (node, operation) or None. A
    test disables syncs with ``skipped``."""

    def __init__(
        self,
        seed: int,
        crash: tuple[int, int] | None = None,
        loss: Loss = Loss.ALL,
        skipped: frozenset[tuple[str, str]] = frozenset(),
    ) -> None:
        self.chance = Random(seed)
        #: Decides the effects of the crash. It is a separate generator, so the script is
        #: unaffected.
        self.fate = Random(f"{seed} {crash}")
        self.loss = loss
        self.watch = Watch()
        self.traces = {node: Trace(skipped=skipped) for node in VOTERS}
        self.down: dict[int, TracedFiles] = {}
        #: The voter that crashed at the chosen operation.
        self.crashed: int | None = None
        self._values = 0
        if crash is not None:
            self.traces[crash[0]].crash_at = crash[1]
        self.cluster = Cluster(self._make, len(VOTERS), seed=seed, **_SETTINGS)

    # Actions of the script.

    def up(self) -> list[CrashNode]:
        """Return the running voters."""
        return [self.cluster[node] for node in VOTERS if node not in self.down]

    def put(self, count: int = 1, node: int | None = None) -> None:
        """Propose values to a voter that believes it is the leader, optionally only to ``node``."""
        for leader in self.up():
            if leader.leads and node in (None, leader.node_id):
                for _ in range(count):
                    self._values += 1
                    leader.put(f"v{self._values}")
                return

    def tick(self, node: int) -> None:
        """Tick a voter."""
        if node not in self.down:
            self._guard(node, self.cluster[node].tick)

    def step(self, rounds: int = 6, nodes: tuple[int, ...] = VOTERS) -> None:
        """Tick these voters and deliver all messages, ``rounds`` times."""
        for _ in range(rounds):
            self.cluster.clock.advance(200)
            for node in nodes:
                self.tick(node)
            for link in sorted(self.cluster.network.links):
                if link not in self.cluster.network.held:
                    self.deliver(*link)

    def deliver(self, source: int, target: int) -> None:
        """Deliver the messages that are on a link now."""
        network = self.cluster.network
        for _ in range(len(network.links.get((source, target), ()))):
            if target in self.down or not network.links[source, target]:
                return
            self._guard(target, lambda: network.deliver(source, target, 1))

    def campaign(self, node: int, rounds: int = 4) -> None:
        """Let a voter stand for election."""
        if node not in self.down:
            self.cluster[node].core.campaign()
            self.tick(node)
            self.step(rounds)

    def compact(self, node: int) -> None:
        """Let a voter write a snapshot at its next tick."""
        if node not in self.down:
            self.cluster[node].compact()

    def isolate(self, node: int) -> None:
        """Disconnect a voter from all others."""
        for other in VOTERS:
            if other != node:
                self._disconnect(node, other)

    def heal(self) -> None:
        """Connect all running voters."""
        self.cluster.network.held.clear()
        for one in VOTERS:
            for other in VOTERS:
                if one < other:
                    self._disconnect(one, other)
                    self._connect(one, other)

    def kill(self, node: int, loss: Loss) -> None:
        """Crash a voter between two operations."""
        if node not in self.down:
            self._bury(node, loss)

    def kill_in_next_write(self, node: int) -> None:
        """Kill a voter in the middle of its next write."""
        if node not in self.down:
            self.cluster[node].files.crash_in_write = True

    def start(self, node: int) -> None:
        """Start a voter that is down."""
        if node in self.down:
            self.cluster.nodes[node] = self._make(self.cluster, node)
            for other in VOTERS:
                if other != node:
                    self._disconnect(node, other)
                    self._connect(node, other)

    def remove(self, node: int) -> None:
        """Let the leader remove a member. Like the other changes, this does nothing if a crash has
        left the quorum in a state that does not allow it."""
        for leader in self._leaders():
            if node in leader.core.membership.members:
                remove(leader, node)

    def move(self, node: int) -> None:
        """Let the leader give a member another address."""
        for leader in self._leaders():
            if node in leader.core.membership.members:
                move(leader, node)

    def admit(self) -> None:
        """Let the leader add a node that is not a member, or promote a learner that may vote."""
        for leader in self._leaders():
            for node in self.up():
                membership = leader.core.membership
                if node.node_id not in membership.members:
                    add(leader, node.node_id)
                elif node.node_id in membership.learners and not node.core.non_voting_until:
                    promote(leader, node.node_id)

    def format_to_join(self, node: int) -> None:
        """Replace the folder of a removed node as ``format --join`` does, and start the node."""
        self.kill(node, Loss.NOTHING)
        self.put()
        barrier = f"v{self._values}"
        is_new = barrier not in self.cluster.acks
        self.step(3)
        if is_new and self.cluster.acks.get(barrier):
            with suppress(NotRecoverable, CannotJoin):
                reports = {other.node_id: report_from(other) for other in self.up()}
                self.watch.wiped(node, joining_point(node, reports))
                self.down[node] = TracedFiles(self.traces[node])
        self.start(node)

    def _leaders(self) -> list[CrashNode]:
        return [node for node in self.up() if node.leads]

    def settled(self) -> bool:
        """Return True if there is one leader, its log ends in its term, and all voters
        applied it."""
        nodes = self.up()
        leaders = [node for node in nodes if node.core.leads_and_is_current]
        return (
            len(nodes) == len(VOTERS)
            and len(leaders) == 1
            and {node.core.applied_index for node in nodes} == {leaders[0].journal.last_index}
            and {node.term for node in nodes} == {leaders[0].term}
        )

    def broken(self) -> list[str]:
        """Return all violations so far. Call this once the cluster has settled."""
        violations = list(dict.fromkeys(self.watch.violations))
        if not self.settled():
            return [*violations, "never settled"]
        logs = [node.log for node in self.up()]
        if any(log != logs[0] for log in logs):
            violations.append("voters differ")
        if len(set(logs[0])) != len(logs[0]):
            violations.append("applied twice")
        return violations

    def lost(self) -> list[str]:
        """Acknowledged values that a settled cluster does not have."""
        return self.cluster.lost_on(VOTERS[0])

    # Crashes.

    def _make(self, cluster: Cluster, node: int) -> CrashNode:
        """Open a voter's folder, formatting it if necessary. Retry if the voter crashes
        meanwhile."""
        files = self.down.pop(node, None) or TracedFiles(self.traces[node])
        while True:
            try:
                if not is_formatted("/raft", files):
                    self._format(node, files)
                if node not in self.watch.joined_at:
                    establish("/raft", files)
                made = CrashNode(cluster, node, files, self.watch)
            except Crash:
                files = self._next_life(node, files, self.loss)
                continue
            except (RaftDirectoryError, NodeStopped) as refusal:
                self.watch.blame(f"refused to start: {refusal}")
                raise
            self.watch.loaded(made)
            return made

    def _format(self, node: int, files: TracedFiles) -> None:
        point = self.watch.joined_at.get(node)
        if point is None:
            format_node("/raft", "sim", node, VOTERS, files)
        else:
            format_non_voting("/raft", "sim", node, VOTERS, files, point)

    def _guard(self, node: int, act: Callable[[], None]) -> None:
        try:
            act()
        except Crash:
            pass
        except NodeStopped as stop:
            self.watch.blame(f"stopped: {stop}")
            raise
        files = self.cluster[node].files
        if files.crashed:
            scripted = files.crash_in_write and self.crashed is None
            self._bury(node, Loss.NOTHING if scripted else self.loss)
        else:
            self.watch.look(self.cluster[node])

    def _bury(self, node: int, loss: Loss) -> None:
        self.down[node] = self._next_life(node, self.cluster[node].files, loss)
        for other in VOTERS:
            if other != node:
                self._disconnect(node, other)
        self.cluster.network.remove(node)

    def _next_life(self, node: int, files: TracedFiles, loss: Loss) -> TracedFiles:
        trace = self.traces[node]
        if trace.crashes and self.crashed is None:
            self.crashed = node
            if self.fate.random() < 0.3:  # Crash again during recovery.
                trace.crash_at = len(trace.operations) + self.fate.randrange(12)
        return files.next_life(loss, self.fate)

    def _disconnect(self, one: int, other: int) -> None:
        network = self.cluster.network
        network.cut |= {(one, other), (other, one)}
        for here, there in ((one, other), (other, one)):
            network.lose(here, there)
            if here not in self.down and there in self.cluster[here].joined:
                self.cluster[here].joined.discard(there)
                self.cluster[here].core.disconnected(there)

    def _connect(self, one: int, other: int) -> None:
        if one in self.down or other in self.down:
            return
        self.cluster.network.cut -= {(one, other), (other, one)}
        for here, there in ((one, other), (other, one)):
            if there not in self.cluster[here].joined:
                self.cluster[here].joined.add(there)
                self.cluster[here].core.connected(there)
