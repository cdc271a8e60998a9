"""The eviction checkpoint: the file ``evicted``, which describes a log's evicted records.

The payload is JSON: ``{"start_offset": offset, "end_offset": offset, "epochs": [[epoch, start
offset], …], "newest_ms": time, "times": {"periods_ms": [[first, last], …], "last_append_ms":
time}}``. The file is written before the offset checkpoint commits an eviction, so it may be ahead
of the log.

Its start offset and epochs are used only if the directory's checkpoints are lost. Recovery would
otherwise take the first segment for the start of the log, and the archive would be deleted.
"""

import msgspec

from millstream_server.runtime.system.checkpoint import (
    CorruptCheckpointError,
    read_checkpoint,
    remove_checkpoint,
    write_checkpoint,
)
from millstream_server.runtime.system.interfaces import Files
from millstream_server.storage.model.evicted import EvictedPart

EVICTED_FILE = "evicted"


def read_evicted(files: Files, folder: str) -> EvictedPart | None:
    """Read a log's checkpoint, or return None if it has none. A corrupt file still shows that
    records were evicted. Raises OSError."""
    try:
        payload = read_checkpoint(files, f"{folder}/{EVICTED_FILE}")
        return None if payload is None else msgspec.json.decode(payload, type=EvictedPart)
    except CorruptCheckpointError, msgspec.DecodeError:
        return EvictedPart(0, 0, (), None)


def write_evicted(files: Files, folder: str, part: EvictedPart) -> None:
    """Save the checkpoint durably. Raises OSError."""
    write_checkpoint(files, f"{folder}/{EVICTED_FILE}", msgspec.json.encode(part))


def remove_evicted(files: Files, folder: str) -> None:
    """Remove the checkpoint durably. Raises OSError."""
    remove_checkpoint(files, f"{folder}/{EVICTED_FILE}")
