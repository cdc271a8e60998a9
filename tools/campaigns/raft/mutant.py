"""Runs a node with a planted bug, to prove that the campaign can detect it.

Usage: python -m tools.campaigns.raft.mutant FAULT serve …

The rest of the command line is the same as for ``millstream``. No test of a single component would
detect these bugs.
"""

import sys
import time
from collections.abc import Callable
from weakref import WeakKeyDictionary

from msgspec.structs import replace

from millstream_raft.adapter.core import RaftCore
from millstream_raft.membership import changes
from millstream_raft.node.pysyncobj_consensus import PySyncObjConsensus
from millstream_raft.raft_messages import LogEntry
from millstream_raft.storage.journal import Journal
from millstream_raft.storage.snapshot_file import RaftSnapshot
from millstream_server.cli.main import main
from millstream_server.local_cluster import NodePlan
from millstream_server.local_cluster.supervisor import serve_command
from millstream_server.node.config import settings


def answer_reads_without_a_majority() -> None:
    """Make a leader serve reads without confirming its leadership with a majority. Also extend its
    step-down timeout, so that it still believes that it leads after a pause."""
    real_config = settings.raft_config
    settings.raft_config = lambda config: replace(
        real_config(config), leader_fallback_ms=_BELIEVES_MS
    )
    real = PySyncObjConsensus.barrier

    async def barrier(self: PySyncObjConsensus, timeout_ms: int) -> int:
        if self.is_leader:
            return self.status().applied_index
        return await real(self, timeout_ms)

    PySyncObjConsensus.barrier = barrier  # type: ignore[method-assign]


def write_the_journal_late() -> None:
    """Write acknowledged entries only when the oldest is half a second old. All voters receive
    entries at about the same time, so they all hold back the same ones."""
    real = Journal.sync
    began: WeakKeyDictionary[Journal, float] = WeakKeyDictionary()

    def sync(self: Journal) -> None:
        if not self._unwritten:
            return
        if time.monotonic() - began.setdefault(self, time.monotonic()) >= _LATE_S:
            real(self)
            began.pop(self)

    Journal.sync = sync  # type: ignore[method-assign]


def drop_the_membership_from_snapshots() -> None:
    """Write snapshots without the membership, so that a change is lost with its log entry."""
    real = RaftCore.dump

    def dump(self: RaftCore, last: LogEntry, previous: LogEntry) -> RaftSnapshot:
        return RaftSnapshot(last, previous, real(self, last, previous).state, None)

    RaftCore.dump = dump  # type: ignore[method-assign]


def change_the_voters_without_a_majority() -> None:
    """Accept a change even if too few of the resulting voters respond."""
    changes._check_majority = lambda voters, current: None


_LATE_S = 0.5
_BELIEVES_MS = 60_000
_FAULTS = {
    fault.__name__: fault
    for fault in (
        answer_reads_without_a_majority,
        write_the_journal_late,
        drop_the_membership_from_snapshots,
        change_the_voters_without_a_majority,
    )
}


def mutant_command(fault: Callable[[], None]) -> Callable[[NodePlan], list[str]]:
    """Return a ``LocalCluster`` command that starts nodes with a planted bug."""

    def command(node: NodePlan) -> list[str]:
        python, _, _, *arguments = serve_command(node)
        return [python, "-m", __spec__.name, fault.__name__, *arguments]

    return command


if __name__ == "__main__":
    _FAULTS[sys.argv[1]]()
    sys.exit(main(sys.argv[2:]))
