"""How far a log is compacted: the checkpoint ``compacted`` in its folder.

The payload is JSON: ``{"end": offset, "rounds": [[offset, time], …], "tombstones": true}``.
Each round says that everything below an offset was compacted at that time, in milliseconds since
1970. Records that delete a key (tombstones) stay for ``delete.retention.ms`` from then on, so that
readers who have seen the key learn that it is gone. Without the checkpoint everything counts as not
compacted, which costs time but does no harm.
"""

import json
from collections.abc import Sequence
from dataclasses import dataclass

from millstream_server.runtime.system.checkpoint import (
    CorruptCheckpointError,
    read_checkpoint,
    remove_checkpoint,
    write_checkpoint,
)
from millstream_server.runtime.system.interfaces import Files

COMPACTED_FILE = "compacted"
_ROUNDS_MAX = 32


@dataclass(frozen=True, slots=True)
class CompactedMark:
    """The content of the checkpoint."""

    # Everything below this offset is compacted.
    end_offset: int = 0
    # (end offset, wall time) of compactions, ascending.
    rounds: tuple[tuple[int, int], ...] = ()
    # True if tombstones are left below ``end_offset``.
    has_tombstones: bool = False

    def tombstones_end(self, now_ms: int, retention_ms: int) -> int:
        """Tombstones below this offset may go."""
        due = (offset for offset, time_ms in self.rounds if time_ms <= now_ms - retention_ms)
        return max(due, default=0)

    def after(
        self, end_offset: int, now_ms: int, retention_ms: int, *, has_tombstones: bool
    ) -> "CompactedMark":
        """The mark after another compaction."""
        old = self.tombstones_end(now_ms, retention_ms)
        rounds = [one for one in self.rounds if one[0] >= old and one[1] <= now_ms]
        if len(rounds) >= _ROUNDS_MAX:  # every second one: some tombstones then stay a bit longer
            rounds = rounds[::2]
        return CompactedMark(end_offset, (*rounds, (end_offset, now_ms)), has_tombstones)


NOT_COMPACTED = CompactedMark()


def read_compacted(files: Files, folder: str) -> CompactedMark:
    """The mark of a log. Raises OSError."""
    try:
        payload = read_checkpoint(files, f"{folder}/{COMPACTED_FILE}")
        if payload is None:
            return NOT_COMPACTED
        read = json.loads(payload)
        rounds: Sequence[tuple[int, int]] = [(int(end), int(time)) for end, time in read["rounds"]]
        return CompactedMark(int(read["end"]), tuple(rounds), bool(read["tombstones"]))
    except (CorruptCheckpointError, ValueError, KeyError, TypeError):
        return NOT_COMPACTED


def write_compacted(files: Files, folder: str, mark: CompactedMark) -> None:
    """Save the mark durably. Raises OSError."""
    content = {
        "end": mark.end_offset,
        "rounds": mark.rounds,
        "tombstones": mark.has_tombstones,
    }
    write_checkpoint(files, f"{folder}/{COMPACTED_FILE}", json.dumps(content).encode())


def forget_compacted(files: Files, folder: str) -> None:
    """Remove the mark durably, before records that it speaks of are replaced by others. Raises
    OSError."""
    remove_checkpoint(files, f"{folder}/{COMPACTED_FILE}")
