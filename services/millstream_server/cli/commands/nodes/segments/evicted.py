"""Finds the records that a log's folder lacks, because only the archive stores them."""

import os
from collections.abc import Iterable

from millstream_server.runtime.system.production import SystemFiles
from millstream_server.storage.checkpoints.eviction_checkpoint import EVICTED_FILE
from millstream_server.storage.checkpoints.offset_checkpoint import OffsetCheckpoint


def evicted_offsets(segment_paths: Iterable[str]) -> dict[str, range]:
    """Return the evicted offsets of the logs with these segments, by folder. Raises OSError."""
    checkpoints: dict[str, OffsetCheckpoint] = {}
    found = {}
    for folder in dict.fromkeys(map(os.path.dirname, segment_paths)):
        if not os.path.exists(os.path.join(folder, EVICTED_FILE)):
            continue
        directory, name = os.path.split(os.path.abspath(folder))
        if directory not in checkpoints:
            checkpoints[directory] = OffsetCheckpoint(SystemFiles(), directory)
            checkpoints[directory].load()
        offsets = checkpoints[directory].get(name)
        if offsets is not None and offsets.start_offset < offsets.evicted_end:
            found[folder] = range(offsets.start_offset, offsets.evicted_end)
    return found
