"""Throttles consumers of old (cold) records while new records arrive.

A consumer that is catching up reads as fast as the broker allows, which delays the newest records.
So while records arrive, each cold read is followed by a pause that is proportional to the duration
of the read. The pause is short on an idle machine. On a busy machine it leaves the CPUs to the new
records. There are no pauses while no records arrive.

Event loop lag would not measure the load, because it can be zero while all processors are busy.
"""

# The length of a pause as a multiple of the read's duration. `make bench NAME=backlog` measures the
# effect on both old and new records.
_PAUSES = 10
# However busy the machine is, old records may be read at this rate, and at twice the rate of new
# records. Otherwise a consumer would never catch up.
_BYTES_PER_S_MIN = 16 * 1024 * 1024
_TIMES_NEW = 2
_RECENT_S = 1.0


class ColdReads:
    """One broker's budget for cold reads. No I/O: the caller passes in monotonic seconds."""

    def __init__(self) -> None:
        self._free_at_s = 0.0
        # The bytes of new records in the current interval, and their rate in the previous one.
        self._new_bytes = 0
        self._new_since_s = 0.0
        self._new_per_s = 0.0
        self._written_at_s = 0.0

    def written(self, size_bytes: int, now_s: float) -> None:
        """Count the bytes of newly written records."""
        self._written_at_s = now_s
        self._new_bytes += size_bytes

    def new_bytes_per_s(self, now_s: float) -> float:
        """Return the recent rate of new records, in bytes per second."""
        passed_s = now_s - self._new_since_s
        if passed_s >= _RECENT_S:
            self._new_per_s = self._new_bytes / passed_s
            self._new_bytes = 0
            self._new_since_s = now_s
        return self._new_per_s if now_s - self._written_at_s <= _RECENT_S else 0.0

    def wait_s(self, now_s: float) -> float:
        """Return the seconds until the next cold read is allowed, or 0 if it is allowed now."""
        return max(0.0, self._free_at_s - now_s) if self.new_bytes_per_s(now_s) else 0.0

    def took(self, size_bytes: int, began_s: float, now_s: float) -> None:
        """Record a completed cold read, and schedule the pause after it."""
        if now_s - self._written_at_s > _RECENT_S:
            return  # Readers skip the pauses now, so these would add up until the next new record.
        longest_s = size_bytes / max(_BYTES_PER_S_MIN, _TIMES_NEW * self._new_per_s)
        pause_s = min(_PAUSES * (now_s - began_s), longest_s)
        self._free_at_s = max(self._free_at_s, now_s) + pause_s
