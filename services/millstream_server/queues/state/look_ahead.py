"""Counts the delayed jobs behind a job that waits for a worker.

A queue indexes a delayed job only when its position passes it, and the position stops at the first
job that is due. Without a worker, all later jobs would count as waiting, and an autoscaler would
start workers for them. The result is not stored, and only descriptions use it.
"""

from array import array
from bisect import bisect_left

from millstream_protocol.v1 import queue_log_service_pb2 as log_pb

# Behind this many waiting jobs or bytes, the exact number no longer matters to an autoscaler.
_WAITING_MAX = 10_000
_WAITING_BYTES_MAX = 64 * 1024 * 1024


class LookAhead:
    """The delayed records that were found from a queue's position on."""

    def __init__(self, offset: int) -> None:
        self.start_offset = offset
        #: The first offset that has not been examined, and the leader epoch of the previous one.
        self.next_offset = offset
        self.last_epoch: int | None = None
        self._offsets = array("q")
        self._due_ms = array("q")
        self._waiting_count = 0
        self._waiting_bytes = 0

    @property
    def is_far_enough(self) -> bool:
        """True if no further records should be read."""
        return self._waiting_count >= _WAITING_MAX or self._waiting_bytes >= _WAITING_BYTES_MAX

    def add(self, scan: log_pb.ScanQueueResponse) -> None:
        """Add the result of a scan that began at ``next_offset``."""
        self.next_offset = scan.next_offset
        self.last_epoch = scan.leader_epoch
        self._offsets.extend(scan.delayed_offsets)
        self._due_ms.extend(scan.due_ms)
        self._waiting_count += len(scan.offsets)
        self._waiting_bytes += sum(scan.sizes)

    def count_not_due(self, offset: int, now_ms: int) -> int:
        """Return the number of records from an offset on whose due times are still to come."""
        return sum(due_ms > now_ms for due_ms in self._due_ms[bisect_left(self._offsets, offset) :])
