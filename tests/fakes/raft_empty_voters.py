"""Random schedules in which voters have empty folders: at the first installation, because they
start late, and because they lost their disks.

A voter without a folder is formatted as deployments do it, before every start. If that reaches no
voter with a log, the voter starts blank. A blank voter that meets a history asks for its admission,
and an operator replaces the disk of a voter that is refused.

In most schedules, a majority always keeps its data, and no voter may stop. In the others, any
number of disks is lost. A second history may then begin, but only once all voters of the first have
lost their disks, and neither history may lose an entry.
"""

from collections.abc import Callable
from functools import partial
from itertools import permutations
from typing import Any

from millstream_raft.joining.disk_recovery import LostDisk, NotRecoverable, RecoveryPoint
from millstream_raft.joining.late_voter import KnownVoter, admission
from millstream_raft.storage.directory import format_late_voter, format_non_voting, is_replaceable
from tests.fakes.crash_files import CrashFiles
from tests.fakes.raft_cluster import NodeStopped, blank_folder
from tests.fakes.raft_disk_loss import Bystander, report_of
from tests.fakes.raft_schedule import Schedule
from tests.fakes.raft_witness import Violation

_ROUNDS_MAX = 100
_DISASTER_CHANCE = 0.3
# In these schedules, all reports arrive before the first fault, so the others may elect a leader
# without a voter that has lost its empty folder.
_REPORTED_CHANCE = 0.6


def _blank_at_first(make: Callable[..., Any], cluster: Any, node: int, files: Any = None) -> Any:
    return make(cluster, node, files or blank_folder(node, cluster.ids))


class EmptyVoterSchedule(Schedule):
    """``happened`` also counts the outcomes, such as ``admitted`` and ``refused``."""

    def __init__(self, seed: int, count: int, make: Callable[..., Any]) -> None:
        first = partial(_blank_at_first, make)
        super().__init__(seed, count, first, power_loss=True, overflow=True)
        self.witness: Any = Bystander()
        self.cluster.witness = None
        self.is_disaster = self.chance.random() < _DISASTER_CHANCE
        #: The voters without a folder, and those that lost a disk and have not been let in again.
        self._unformatted: set[int] = set()
        self._lost: set[int] = set()
        #: The checks of the disks that the operator is replacing.
        self._replacements: dict[int, LostDisk] = {}
        #: The voters that belong to a history, and may vote.
        self._intact: set[int] = set()
        #: For each voter that waits, an entry that was proposed after it began to wait.
        self._entries: dict[int, str] = {}
        #: By history: the longest applied log, and the leader of each term.
        self._logs: dict[int, list[str]] = {}
        self._terms: dict[int, dict[int, int]] = {}
        #: The voters that belonged to a history when the first disk was lost, and kept theirs.
        self._keepers: set[int] | None = None
        self._reconnect()
        if self.chance.random() < _REPORTED_CHANCE:
            for link in permutations(self.cluster.ids, 2):
                self.cluster.network.deliver(*link)
        for node in self.chance.sample(self.cluster.ids, self.chance.randint(0, count // 2)):
            self.crash(node)
            self._unformatted.add(node)
        self.events += [self.lose_disk, self.lose_power, self.let_in]
        self.weights += [2.0, 1.0, 6.0]

    def _reconnect(self) -> None:
        """Make the voters report again. Unlike these links, a real connection cannot lose its first
        message and stay open."""
        self.cut(self.cluster.ids, self.cluster.ids)
        self.join_all()

    # Events.

    def put(self) -> None:
        """Like the driver, propose nothing before the leader has committed an entry."""
        if all(self.cluster[node].is_current for node in self.up if self.leads(node)):
            super().put()

    def lose_disk(self) -> None:
        node = self.chance.choice(self.cluster.ids)
        is_survivable = not self._lost and 2 * len(self._intact - {node}) > len(self.cluster.ids)
        if is_survivable or (self.is_disaster and self.cluster.acknowledged()):
            if node in self.up:
                self.crash(node)
            self._keepers = (self._intact if self._keepers is None else self._keepers) - {node}
            self._intact.discard(node)
            self._lost.add(node)
            self._unformatted.add(node)
            self._replacements.pop(node, None)

    def lose_power(self) -> None:
        """All voters crash, so that an empty voter may start when only outdated ones run."""
        for node in self.up:
            self.crash(node)
        for _ in range(self.chance.randrange(len(self.cluster.ids))):
            self.lose_disk()

    def let_in(self) -> None:
        """Let the running voters work undisturbed, and serve the voters that wait for them."""
        self.calm()
        for node in self.up:
            voter = self.cluster[node]
            if voter.core.awaits_admission and (point := self._admission(node)):
                voter.core.admit(point)
        for node in list(self._replacements):
            self.start(node)

    def crash(self, node: int) -> None:
        self._entries.pop(node, None)
        super().crash(node)

    def start(self, node: int) -> None:
        if node in self._replacements:
            self._replace(node)
        elif node in self._unformatted:
            self._format(node)
        if node not in self._unformatted and node not in self._replacements:
            super().start(node)

    def happen(self, happens: Callable[[], None]) -> None:
        try:
            super().happen(happens)
        except NodeStopped as stopped:
            if not (self.is_disaster and "belongs to history" in str(stopped)):
                raise
            self.happened["stopped"] += 1
            for node in self.up:
                if self.cluster[node].core._failure or self.cluster[node].files.crashed:
                    self.crash(node)

    # The commands and the node's own request.

    def _format(self, node: int) -> None:
        is_answered = any(self.cluster[other].last_index > 1 for other in self.up)
        if not is_answered or self.chance.random() < 0.5:  # The running voters may be unreachable.
            self.disks[node] = blank_folder(node, self.cluster.ids)
            self._unformatted.discard(node)
        elif point := self._admission(node):
            self.disks[node] = CrashFiles()
            format_late_voter("/raft", "sim", node, self.cluster.ids, self.disks[node], point)
            self._unformatted.discard(node)

    def _admission(self, node: int) -> RecoveryPoint | None:
        if not self._has_newer_entry(node):
            return None
        del self._entries[node]
        try:
            point = admission("sim", node, self._others(node), self._reports(node))
        except NotRecoverable:
            return None
        except KnownVoter as error:
            if node not in self._lost and not self.is_disaster:
                raise Violation("a new voter is refused", str(error)) from None
            self.happened["refused"] += 1
            if node in self.up:
                self.crash(node)
            self._replacements[node] = LostDisk("sim", node, self._others(node))
            return None
        self.happened["admitted"] += 1
        return point

    def _replace(self, node: int) -> None:
        try:
            point = self._replacements[node].take(self._reports(node))
        except NotRecoverable:
            return
        if node in self._unformatted:
            self.disks[node] = CrashFiles()
        elif not is_replaceable("/raft", self.disks[node]):
            raise Violation("a refused voter is not blank")
        format_non_voting("/raft", "sim", node, self.cluster.ids, self.disks[node], point)
        self.happened["replaced"] += 1
        del self._replacements[node]
        self._unformatted.discard(node)

    def _others(self, node: int) -> frozenset[int]:
        return frozenset(self.cluster.ids) - {node}

    def _reports(self, node: int) -> dict[int, Any]:
        return {other: report_of(self, other) for other in self.up if other != node}

    def _has_newer_entry(self, node: int) -> bool:
        """Return True once an entry that was proposed while the voter waited is committed."""
        entry = self._entries.get(node)
        if entry is not None and self.cluster.acks.get(entry):
            return True
        leaders = [other for other in self.up if self.cluster[other].is_current]
        if leaders and (entry is None or self.chance.random() < 0.3):
            self.values += 1
            self._entries[node] = entry = f"v{self.values}"
            self.cluster[self.chance.choice(leaders)].put(entry)
        return False

    # The oracle.

    def look(self) -> None:
        """Check each history on its own."""
        for voter in map(self.cluster.__getitem__, self.up):
            if voter.leads:
                self.leaders[voter.term] = voter.node_id
            if (history := voter.core.history_id) is not None:
                self._look_at(voter, history)
                if not voter.core.non_voting_until:
                    self._intact.add(voter.node_id)
                    self._lost.discard(voter.node_id)
        if len(self._logs) > 1 and (not self.is_disaster or self._keepers != set()):
            raise Violation("a second history began")

    def _look_at(self, voter: Any, history: int) -> None:
        longest, terms = self._logs.setdefault(history, []), self._terms.setdefault(history, {})
        if voter.leads and terms.setdefault(voter.term, voter.node_id) != voter.node_id:
            raise Violation("two leaders", f"in term {voter.term}")
        if voter.log[: len(longest)] != longest[: len(voter.log)]:
            raise Violation("voters applied different entries")
        longest += voter.log[len(longest) :]
        self.longest = longest
        lacking = set(self.cluster.lost_on(voter.node_id))
        if voter.is_current and voter.term == max(terms) and lacking.intersection(longest):
            raise Violation("a leader lacks", str(sorted(lacking.intersection(longest))))

    # The end of the schedule.

    def members(self) -> tuple[int, ...]:
        return () if self.is_disaster else self.cluster.ids

    def heal(self) -> None:
        """Run until every voter has been let in, which a majority with its data always achieves."""
        if self.is_disaster:
            return
        for node in self.up:
            self.cluster[node].files.crash_at = None
        self._reconnect()
        for number in range(_ROUNDS_MAX):
            for node in list(self.disks):
                self.start(node)
            self.cluster.network.held.clear()
            self.join_all()
            if not any(self.cluster[node].is_current for node in self.up) or number % 10 == 9:
                self.cluster[self.chance.choice(self.up)].campaign()
            self.cluster.step(self.up, rounds=20)
            self.let_in()
            self.look()
            if self._intact == set(self.up) == set(self.cluster.ids):
                break
        else:
            raise Violation("a voter never joined")
        super().heal()
