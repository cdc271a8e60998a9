"""The compaction checkpoint: the file ``compacted``, which records how far a log is compacted.

The payload is JSON::

    {"end": offset, "rounds": [[offset, time], …], "tombstones": true,
     "horizon": offset, "loss_epoch": epoch}

Each round states that the log was compacted below that offset at that time, in milliseconds since
1970. Tombstones are kept for ``delete.retention.ms`` from that time, so that consumers that have
read a key also read its deletion. Without the checkpoint the whole log counts as uncompacted.

Releases up to 0.6.0 ignore ``horizon`` and ``loss_epoch``, and do not write them. The horizon then
has the value of ``end``, because no completed compaction has removed anything beyond that offset.
"""

import json
from collections.abc import Sequence

import structlog
from msgspec import Struct
from msgspec.structs import replace

from millstream_metadata.clock.timeline import Timeline
from millstream_server.runtime.system.checkpoint import (
    CorruptCheckpointError,
    read_checkpoint,
    remove_checkpoint,
    write_checkpoint,
)
from millstream_server.runtime.system.interfaces import Files

_log = structlog.get_logger()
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
    # The compaction horizon. The log may lack the tombstones and markers below this offset, but it
    # has no value that one of them deletes, and no undecided record of their transactions. The
    # horizon is above the log end offset while a follower replicates a compacted log.
    horizon: int = 0
    # The leader epoch of the latest election that may have lost committed records, or 0. The log
    # is that of the elected leader, or was replicated after that election.
    loss_epoch: int = 0

    def covering(self, horizon: int) -> "CompactionCheckpoint":
        """Return this checkpoint with its horizon raised to at least this offset."""
        return replace(self, horizon=max(self.horizon, horizon))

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
        rounds.append((end_offset, now.wall_ms))
        return replace(
            self, end_offset=end_offset, rounds=tuple(rounds), has_tombstones=has_tombstones
        )


NOT_COMPACTED = CompactionCheckpoint()


def read_compacted(files: Files, folder: str) -> CompactionCheckpoint | None:
    """Read a log's compaction checkpoint. Return None if the file is corrupt. Raises OSError."""
    try:
        payload = read_checkpoint(files, f"{folder}/{COMPACTED_FILE}")
        if payload is None:
            return NOT_COMPACTED
        read = json.loads(payload)
        rounds: Sequence[tuple[int, int]] = [(int(end), int(time)) for end, time in read["rounds"]]
        end_offset = int(read["end"])
        horizon, loss_epoch = int(read.get("horizon", end_offset)), int(read.get("loss_epoch", 0))
        has_tombstones = bool(read["tombstones"])
        return CompactionCheckpoint(end_offset, tuple(rounds), has_tombstones, horizon, loss_epoch)
    except CorruptCheckpointError, ValueError, KeyError, TypeError:
        _log.warning("compaction checkpoint is corrupt, compacting the log again", folder=folder)
        return None


def in_place_of_corrupt(end_offset: int, latest_epoch: int) -> CompactionCheckpoint:
    """Return the checkpoint for a log whose own is corrupt. It assumes the worst: that any
    tombstone may be missing, and that the latest election has lost records. If this replica leads,
    the followers outside the ISR therefore replace their logs."""
    return CompactionCheckpoint(horizon=end_offset, loss_epoch=latest_epoch)


def write_compacted(files: Files, folder: str, checkpoint: CompactionCheckpoint) -> None:
    """Save the checkpoint durably. Raises OSError."""
    content = {
        "end": checkpoint.end_offset,
        "rounds": checkpoint.rounds,
        "tombstones": checkpoint.has_tombstones,
        "horizon": checkpoint.horizon,
        "loss_epoch": checkpoint.loss_epoch,
    }
    write_checkpoint(files, f"{folder}/{COMPACTED_FILE}", json.dumps(content).encode())


def reset_compacted(files: Files, folder: str, old: CompactionCheckpoint) -> CompactionCheckpoint:
    """Durably mark the log as uncompacted, before new records reuse the offsets that the checkpoint
    covers. Return the new checkpoint. It keeps the horizon and the loss epoch, which still describe
    the remaining records. Raises OSError."""
    checkpoint = CompactionCheckpoint(horizon=old.horizon, loss_epoch=old.loss_epoch)
    if checkpoint != NOT_COMPACTED:
        write_compacted(files, folder, checkpoint)
    else:
        remove_checkpoint(files, f"{folder}/{COMPACTED_FILE}")
    return checkpoint
