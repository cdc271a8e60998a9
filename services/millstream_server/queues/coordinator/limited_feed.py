"""Reports the limits that keep a partition's records from the members that wait for them."""

from millstream_server.queues.coordinator.feed import PartitionFeed

# A limit that holds back records for a shorter time only paces the members.
_LASTING_MS = 10_000
# A limit has ended if it has held back no member for this long.
_ENDED_MS = 2_000


class LimitedFeed(PartitionFeed):
    """A feed whose problems include the limits of its queue."""

    _limit = ""
    _first_held_ms = _last_held_ms = 0

    @property
    def problem(self) -> str:
        """A lasting failure or limit that holds back records, or an empty string."""
        is_lasting = self._last_held_ms - self._first_held_ms >= _LASTING_MS and self._is_limited()
        return super().problem or (f"cannot deliver more: {self._limit}" if is_lasting else "")

    def note_held_back(self, limit: str) -> None:
        """Note that a member waits although there are records, for this reason."""
        now_ms = self.context.clock.monotonic_ms()
        if not self._is_limited():
            self._first_held_ms = now_ms
        self._limit, self._last_held_ms = limit, now_ms

    def _is_limited(self) -> bool:
        since_ms = self.context.clock.monotonic_ms() - self._last_held_ms
        return bool(self._limit) and since_ms < _ENDED_MS
