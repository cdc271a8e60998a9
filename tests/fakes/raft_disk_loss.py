"""Random schedules in which disks are also lost.

A lost disk is replaced as an operator would do it, by retrying until the replacement is allowed.
The next disk is lost only after the previous voter has recovered, since the loss of two disks at
once cannot be repaired.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

from millstream_raft.consensus import NotProposed
from millstream_raft.joining.disk_recovery import (
    LostDisk,
    NotRecoverable,
    RecoveryPoint,
    VoterReport,
)
from millstream_raft.membership.superseded import with_minimum_index
from millstream_raft.raft_messages import LogEntry
from millstream_raft.storage.directory import format_non_voting
from tests.fakes.crash_files import CrashFiles
from tests.fakes.raft_cluster import NodeStopped
from tests.fakes.raft_schedule import Schedule, play_out
from tests.fakes.raft_views import View
from tests.fakes.raft_witness import Violation

_ROUNDS_MAX = 100

#: Creates the files of the new disk. ``promised`` is the real procedure, and the alternatives show
#: why it is needed.
Replacement = Callable[["DiskLossSchedule", int, RecoveryPoint], CrashFiles]


class Bystander:
    """Replaces the witness, which requires a majority to hold each entry at all times. A lost disk
    violates that."""

    refused_forward = 0

    def crashed(self, node: int, on_disk: Sequence[LogEntry]) -> None: ...

    def restarted(self, node: int, after: View) -> None: ...


def promised(schedule: "DiskLossSchedule", node: int, point: RecoveryPoint) -> CrashFiles:
    """Return the folder that the real replacement command creates."""
    files = CrashFiles()
    format_non_voting("/raft", "sim", node, schedule.cluster.ids, files, point)
    return files


class DiskLossSchedule(Schedule):
    """A schedule with lost disks. If ``careless``, a disk is replaced once any voter responds."""

    def __init__(
        self,
        seed: int,
        count: int,
        make: Callable[..., Any],
        replacement: Replacement = promised,
        careless: bool = False,
    ) -> None:
        super().__init__(seed, count, make, power_loss=True, overflow=True)
        self.witness: Any = Bystander()
        self.cluster.witness = None
        self.replacement = replacement
        self.careless = careless
        #: The voter without a disk, if there is one.
        self.lost: tuple[int, LostDisk] | None = None
        self.replaced = 0
        self._recovering: set[int] = set()
        self.events += [self.lose_disk, self.calm_without]
        self.weights += [2.0, 6.0]

    def lose_disk(self) -> None:
        """Crash a voter and lose its disk."""
        for node in self._recovering.intersection(self.up):
            if not self.cluster[node].core.non_voting_until:
                self._recovering.discard(node)
        if self.lost is not None or self._recovering or len(self.up) == 1:
            return
        node = self.some_node()
        self.crash(node)
        others = frozenset(self.cluster.ids) - {node}
        self.lost = (node, LostDisk("sim", node, others))

    def calm_without(self) -> None:
        """Let the other voters run undisturbed, which a replacement usually needs, and
        then try it."""
        if self.lost is not None:
            self.calm()
            self.start(self.lost[0])

    def start(self, node: int) -> None:
        """Start a voter. If it has no disk, try to replace the disk first."""
        if self.lost is not None and node == self.lost[0]:
            try:
                point = self._point(self.lost[1])
            except NotRecoverable:
                return
            self.disks[node] = self.replacement(self, node, point)
            self.lost = None
            self.replaced += 1
            self._recovering.add(node)
        super().start(node)

    def heal(self) -> None:
        """Heal the schedule. The other voters must agree first, or the disk cannot be replaced."""
        for number in range(_ROUNDS_MAX):
            if self.lost is None:
                break
            for node in [node for node in self.disks if node != self.lost[0]]:
                self.start(node)
            for node in self.up:
                self.cluster[node].files.crash_at = None
            self.cluster.network.held.clear()
            self.join_all()
            if not any(self.cluster[node].leads for node in self.up):
                self.cluster[self.up[number % len(self.up)]].campaign()
            self.cluster.step(self.up, rounds=20)
            self.start(self.lost[0])
        else:
            raise Violation("never replaced")
        super().heal()

    def _point(self, lost: LostDisk) -> RecoveryPoint:
        reports = {node: report_of(self, node) for node in self.up}
        if self.careless and reports:
            any_report = reports[self.chance.choice(sorted(reports))]
            return RecoveryPoint(self.up[0], any_report.term, any_report.last_index)
        return lost.take(reports)


class OldDiskSchedule(DiskLossSchedule):
    """A schedule with three voters, in which a replaced disk returns in place of its successor.
    Unless ``supersedes``, a replacement does not tell the quorum about the old disk."""

    def __init__(self, seed: int, make: Callable[..., Any], *, supersedes: bool = True) -> None:
        super().__init__(seed, 3, make)
        self._supersedes = supersedes
        self._minimum_index = 0
        self._old_disks: list[tuple[int, CrashFiles]] = []
        #: The voter that runs on an old disk, and its current disk.
        self._swapped: tuple[int, CrashFiles] | None = None
        #: How often a voter stopped because its disk is superseded.
        self.rejected = 0
        self.events += [self.swap_disk]
        self.weights += [4.0]

    def lose_disk(self) -> None:
        """Lose only a current disk."""
        if self._swapped is None:
            super().lose_disk()

    def swap_disk(self) -> None:
        """Restart a voter with an old disk, or with its current disk again."""
        if self._swapped is not None:
            self._swap_back()
        elif self._old_disks and self.lost is None:
            node, old = self.chance.choice(self._old_disks)
            if node in self.up:
                self.crash(node)
            self._swapped = (node, self.disks[node])
            self.disks[node] = old.after_kill()
            self.start(node)

    def happen(self, happens: Callable[[], None]) -> None:
        """Run an event. Only a voter with an old disk may stop."""
        try:
            super().happen(happens)
        except NodeStopped as stopped:
            node = self._swapped and self._swapped[0]
            is_rejected = f"node {node} is superseded" in str(stopped)
            if not (is_rejected or f"voter {node} lost entries" in str(stopped)):
                raise
            self.rejected += is_rejected
            self._swap_back()
            self.bury()

    def heal(self) -> None:
        """Heal the schedule with the current disks."""
        if self._swapped is not None:
            self._swap_back()
        super().heal()

    def _swap_back(self) -> None:
        (node, current), self._swapped = self._swapped, None
        if node in self.up:
            self.crash(node)
        self.disks[node] = current

    def _point(self, lost: LostDisk) -> RecoveryPoint:
        point = super()._point(lost)
        node = self.lost[0]
        leader = self.cluster[point.leader_id].core
        stored = point.membership and point.membership.minimum_indexes.get(node)
        if self._supersedes and stored != self._minimum_index:
            self._minimum_index = self.cluster[point.leader_id].last_index + 1
            wanted = with_minimum_index(leader.membership, node, self._minimum_index)
            with suppress(NotProposed):
                leader.change_membership(wanted, lambda results: None)
            self.lost = (node, LostDisk("sim", node, frozenset(self.cluster.ids) - {node}))
            raise NotRecoverable("the old disk is not superseded yet")
        self._minimum_index = 0
        self._old_disks.append((node, self.disks[node]))
        return point


def report_of(schedule: Schedule, node: int) -> VoterReport:
    """Return the report that a voter would send."""
    voter = schedule.cluster[node]
    leader = voter.core.leader_id
    if leader == node and not voter.is_current:
        leader = None
    return VoterReport(
        cluster_id="sim",
        leader_id=leader,
        term=voter.term,
        commit_index=voter.core.commit_index,
        last_index=voter.last_index,
        connected=frozenset(schedule.joined[node]),
        unseen=voter.core.unseen,
        membership=voter.core.membership,
        is_blank=voter.core.history_id is None,
    )


def play_with_lost_disks(
    seed: int, count: int, make: Callable[..., Any], **options: Any
) -> DiskLossSchedule:
    """Run and heal a whole schedule. Raises Violation."""
    schedule = DiskLossSchedule(seed, count, make, **options)
    play_out(schedule)
    return schedule
