"""How much of a broker's time consumers of old records get while new ones arrive.

A consumer that catches up takes all that a broker gives, and the newest records wait behind what is
read, copied and sent for it. So while records arrive, a pause follows every read of old ones, in
proportion to the time that the read took: on an idle machine that is little, on a busy one it
leaves the processors to the new records. Without new records there are no pauses.
"""

# Pauses in relation to reads. `make backlog` shows what it does to both sides.
_PAUSES = 10
# However busy the machine is, old records are read at this rate, and at twice the rate of the new
# ones: otherwise a consumer would never catch up.
_BYTES_PER_S_MIN = 16 * 1024 * 1024
_TIMES_NEW = 2
_LATELY_S = 1.0


class ColdReads:
    """The pauses of one broker. Pure; times are monotonic seconds, given by the owner."""

    def __init__(self) -> None:
        self._free_at_s = 0.0
        # Bytes of new records since a moment, and how many a second came before it.
        self._new_bytes = 0
        self._new_since_s = 0.0
        self._new_per_s = 0.0
        self._written_at_s = 0.0

    def written(self, size_bytes: int, now_s: float) -> None:
        """So many bytes of new records were written."""
        self._written_at_s = now_s
        self._new_bytes += size_bytes

    def new_bytes_per_s(self, now_s: float) -> float:
        """How many bytes of new records arrived lately."""
        passed_s = now_s - self._new_since_s
        if passed_s >= _LATELY_S:
            self._new_per_s = self._new_bytes / passed_s
            self._new_bytes, self._new_since_s = 0, now_s
        return self._new_per_s if now_s - self._written_at_s <= _LATELY_S else 0.0

    def wait_s(self, now_s: float) -> float:
        """Seconds until old records may be read; 0: now."""
        return max(0.0, self._free_at_s - now_s) if self.new_bytes_per_s(now_s) else 0.0

    def took(self, size_bytes: int, began_s: float, now_s: float) -> None:
        """A read of old records is done."""
        longest_s = size_bytes / max(_BYTES_PER_S_MIN, _TIMES_NEW * self._new_per_s)
        pause_s = min(_PAUSES * (now_s - began_s), longest_s)
        self._free_at_s = max(self._free_at_s, now_s) + pause_s
