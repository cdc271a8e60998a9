"""Decides how many scans of a search may be in flight. No I/O.

Each leader gets a few time slices of work. That means four long scans, or up to 32 short ones,
which the leader passes to its workers in bundles.
"""

from collections.abc import Collection

from millstream_server.search.gather.merge import QueuedChunk

_SLICES_PER_LEADER = 4
_SLICES_MAX = 32
_SLICE_US = 100_000
# The *load* of a scan is its part of a time slice.
_LOAD_MIN = 1 / 8
# The scan of an archived chunk mostly waits for downloads.
_ARCHIVED_LOAD = 1 / 4
# The weight of the latest scan in the estimated load.
_SMOOTHING = 1 / 4


class ScanWindow:
    """Estimates the load of a search's next scans from its recent ones."""

    def __init__(self, *, expects_short_scans: bool) -> None:
        self._load = _LOAD_MIN if expects_short_scans else 1

    def note(self, worker_us: int) -> None:
        """Take the CPU time of a scan, which is zero if its chunk was only divided."""
        if worker_us:
            self._load += _SMOOTHING * (min(1, worker_us / _SLICE_US) - self._load)

    def has_space(self, scans: Collection[QueuedChunk], leaders: int, useful_scans: int) -> bool:
        """True if another scan may start. Beyond one scan for each time slice, no more start than
        ``useful_scans``."""
        slices = min(_SLICES_MAX, _SLICES_PER_LEADER * max(1, leaders))
        local_load = max(_LOAD_MIN, self._load, min(1, slices / useful_scans))
        archived = sum(chunk.is_archived for chunk in scans)
        return archived * _ARCHIVED_LOAD + (len(scans) - archived) * local_load < slices
