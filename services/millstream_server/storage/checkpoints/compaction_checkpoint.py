"""The compaction checkpoint: the file ``compacted``, which records how far a log is compacted.

The payload is JSON: ``{"end": offset, "rounds": [[offset, time], …], "tombstones": true}``. Each
round states that the log was compacted below that offset at that time, in milliseconds since 1970.
Tombstones are kept for ``delete.retention.ms`` from that time, so that consumers that have read a
key also read its deletion. Without the checkpoint the whole log counts as uncompacted, which costs
time but is safe.
"""

import json
from collections.abc import Sequence

from msgspec import Struct

from millstream_metadata.clock.timeline import Timeline
from millstream_server.runtime.system.checkpoint import (
    CorruptCheckpointError,
    read_checkpoint,
    remove_checkpoint,
    write_checkpoint,
)
from millstream_server.runtime.system.interfaces import Files

COMPACTED_FILE = "compacted"
_ROUNDS_MAX = 32


class CompactionCheckpoint(Struct, frozen=True):
    """The content of the checkpoint."""

    # The log is compacted below this offset.
    end_offset: int = 0
    # The (end offset, wall-clock time) of past compactions, ascending.
    rounds: tuple[tuple[int, int], ...] = ()
    # True if tombstones or removable markers remain below ``end_offset``.
    has_tombstones: bool = False

    def tombstones_end(self, now: Timeline, retention_ms: int) -> int:
        """Return the offset below which tombstones may be removed."""
        due = (offset for offset, time_ms in self.rounds if now.age_ms(time_ms) >= retention_ms)
        return max(due, default=0)

    def after(
        self, end_offset: int, now: Timeline, retention_ms: int, *, has_tombstones: bool
    ) -> "CompactionCheckpoint":
        """Return the checkpoint that results from another compaction."""
        old = self.tombstones_end(now, retention_ms)
        rounds = [entry for entry in self.rounds if entry[0] >= old and entry[1] <= now.wall_ms]
        # Keep every second round. Some tombstones are then retained slightly longer.
        if len(rounds) >= _ROUNDS_MAX:
            rounds = rounds[::2]
        return CompactionCheckpoint(
            end_offset, (*rounds, (end_offset, now.wall_ms)), has_tombstones
        )


NOT_COMPACTED = CompactionCheckpoint()


def read_compacted(files: Files, folder: str) -> CompactionCheckpoint:
    """Read a log's compaction checkpoint. Raises OSError."""
    try:
        payload = read_checkpoint(files, f"{folder}/{COMPACTED_FILE}")
        if payload is None:
            return NOT_COMPACTED
        read = json.loads(payload)
        rounds: Sequence[tuple[int, int]] = [(int(end), int(time)) for end, time in read["rounds"]]
        return CompactionCheckpoint(int(read["end"]), tuple(rounds), bool(read["tombstones"]))
    except (CorruptCheckpointError, ValueError, KeyError, TypeError):
        return NOT_COMPACTED


def write_compacted(files: Files, folder: str, checkpoint: CompactionCheckpoint) -> None:
    """Save the checkpoint durably. Raises OSError."""
    content = {
        "end": checkpoint.end_offset,
        "rounds": checkpoint.rounds,
        "tombstones": checkpoint.has_tombstones,
    }
    write_checkpoint(files, f"{folder}/{COMPACTED_FILE}", json.dumps(content).encode())


def remove_compacted(files: Files, folder: str) -> None:
    """Remove the checkpoint durably, before new records reuse the offsets that it covers. Raises
    OSError."""
    remove_checkpoint(files, f"{folder}/{COMPACTED_FILE}")
