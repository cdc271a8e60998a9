"""Random schedules in which some voters start late with empty folders, when the others may already
have a log. Disks are also lost, and a voter that lost its disk first tries to join as a new voter.
"""

from collections.abc import Callable
from typing import Any

from millstream_raft.joining.disk_recovery import NotRecoverable
from millstream_raft.joining.late_voter import KnownVoter, admission
from millstream_raft.storage.directory import format_late_voter, format_node
from tests.fakes.crash_files import CrashFiles
from tests.fakes.raft_disk_loss import DiskLossSchedule, report_of
from tests.fakes.raft_schedule import play_out
from tests.fakes.raft_witness import Violation

_ROUNDS_MAX = 100


class LateVoterSchedule(DiskLossSchedule):
    """If ``believing`` is true, any node with an empty folder counts as new and votes at once."""

    def __init__(
        self, seed: int, count: int, make: Callable[..., Any], believing: bool = False
    ) -> None:
        super().__init__(seed, count, make)
        self.believing = believing
        #: The voters that never ran.
        self.absent: set[int] = set()
        #: For each voter without a folder, an entry that was proposed after it went down.
        self._entries: dict[int, str] = {}
        self.joined_late = self.refused = 0
        for node in self.chance.sample(self.cluster.ids, self.chance.randint(1, count // 2)):
            self.crash(node)
            self.absent.add(node)

    def lose_disk(self) -> None:
        """Lose a disk, but only if the other voters still form a majority."""
        if len(self.absent) + 1 <= (len(self.cluster.ids) - 1) // 2:
            super().lose_disk()

    def start(self, node: int) -> None:
        """Start a voter. If it has no folder, create one first."""
        lost = self.lost is not None and node == self.lost[0]
        if node not in self.absent and not lost:
            super().start(node)
        elif self._makes_folder(node, lost):
            self.absent.discard(node)
            self._entries.pop(node, None)
            self.lost = None if lost else self.lost
            super().start(node)
        elif lost and self._has_newer_entry(node):
            self._entries.pop(node, None)  # Each attempt needs its own entry.
            super().start(node)  # Use the procedure for lost disks.

    def heal(self) -> None:
        """Heal the schedule. The other voters must agree first, or no voter can join late."""
        for number in range(_ROUNDS_MAX):
            for node in list(self.disks):
                self.start(node)
            if not self.absent:
                break
            for node in self.up:
                self.cluster[node].files.crash_at = None
            self.cluster.network.held.clear()
            self.join_all()
            if not any(self.cluster[node].leads for node in self.up):
                self.cluster[self.up[number % len(self.up)]].campaign()
            self.cluster.step(self.up, rounds=20)
        else:
            raise Violation("a new voter never joined")
        super().heal()

    def _makes_folder(self, node: int, lost: bool) -> bool:
        files = CrashFiles()
        others_have_log = any(self.cluster[other].last_index > 1 for other in self.up)
        if self.believing or not (lost or others_have_log):
            format_node("/raft", "sim", node, self.cluster.ids, files)
            self.disks[node] = files
            return True
        if not self._has_newer_entry(node):
            return False
        reports = {other: report_of(self, other) for other in self.up}
        try:
            others = frozenset(self.cluster.ids) - {node}
            point = admission("sim", node, others, reports)
        except NotRecoverable:
            return False
        except KnownVoter as error:
            if not lost:
                raise Violation("a new voter is refused", str(error)) from None
            self.refused += 1
            return False
        format_late_voter("/raft", "sim", node, self.cluster.ids, files, point)
        self.disks[node] = files
        self.joined_late += 1
        self._recovering.add(node)  # It does not vote yet, so it is not part of a majority.
        return True

    def _has_newer_entry(self, node: int) -> bool:
        """Return True once an entry that was proposed after the voter went down is committed."""
        entry = self._entries.get(node)
        if entry is not None and self.cluster.acks.get(entry):
            return True
        leaders = [other for other in self.up if self.cluster[other].leads]
        if leaders and (entry is None or self.chance.random() < 0.3):
            self.values += 1
            self._entries[node] = entry = f"v{self.values}"
            self.cluster[self.chance.choice(leaders)].put(entry)
        return False


def play_with_late_voters(
    seed: int, count: int, make: Callable[..., Any], **options: Any
) -> LateVoterSchedule:
    """Run and heal a whole schedule. Raises Violation."""
    schedule = LateVoterSchedule(seed, count, make, **options)
    play_out(schedule)
    return schedule
