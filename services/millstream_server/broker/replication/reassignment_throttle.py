"""Throttles replication to the replicas that reassignments add. They share one limit per leader.

The limit applies only to the catch-up lane. If a replica that has nearly caught up were still
throttled, it would fall behind again with every new record and never join the ISR.
"""

from millstream_metadata.image import Image
from millstream_server.broker.replication.transfers import Lane
from millstream_server.broker.resources.byte_rate import ByteRate


class ReassignmentThrottle:
    """The reassignment throttle of one leader. It does no I/O, and times are monotonic
    milliseconds."""

    def __init__(self) -> None:
        self._rate: ByteRate | None = None

    def limit(self, image: Image, key: tuple[bytes, int], follower_id: int, lane: Lane) -> int:
        """Return the bytes per second that this replica shares with all other added replicas, or 0
        if it is not throttled."""
        bytes_per_s = image.reassignment_bytes_per_s
        if not bytes_per_s or lane is not Lane.CATCH_UP:
            return 0
        state = image.partition(*key)
        added = state is not None and follower_id in state.adding and follower_id not in state.isr
        return bytes_per_s if added else 0

    def wait_ms(self, bytes_per_s: int, now_ms: int) -> int:
        """Return the milliseconds until this limit allows another push, or 0 if it allows one
        now."""
        if self._rate is None or self._rate.bytes_per_s != bytes_per_s:
            self._rate = ByteRate(bytes_per_s, now_ms)
        return self._rate.wait_ms(now_ms)

    @staticmethod
    def push_bytes(bytes_per_s: int) -> int:
        """Return the size of the largest push under a limit."""
        return max(1, bytes_per_s // 4)

    def pushed(self, size_bytes: int) -> None:
        """Count pushed bytes against the limit."""
        if self._rate is not None:
            self._rate.take(size_bytes)
