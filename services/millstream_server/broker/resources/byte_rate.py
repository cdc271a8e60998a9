"""A rate limit in bytes per second. No I/O: the caller passes in monotonic milliseconds."""


class ByteRate:
    """A token bucket that may be overdrawn. While its balance is positive, a caller may take more
    than the balance. Later callers then wait until the debt has been refilled."""

    __slots__ = ("_balance", "_burst", "_bytes_per_s", "_filled_ms")

    def __init__(self, bytes_per_s: int, now_ms: int, *, burst_ms: int = 100) -> None:
        """The bucket starts full, with the bytes that the rate allows in ``burst_ms``."""
        if bytes_per_s <= 0:
            raise ValueError(f"the rate must be positive, not {bytes_per_s} bytes per second")
        self._bytes_per_s = bytes_per_s
        # Counted in thousandths of a byte. Integers avoid rounding errors, so the balance is always
        # positive after the wait.
        self._burst = bytes_per_s * burst_ms
        self._balance = self._burst
        self._filled_ms = now_ms

    @property
    def bytes_per_s(self) -> int:
        """The rate."""
        return self._bytes_per_s

    def wait_ms(self, now_ms: int) -> int:
        """Return the milliseconds until bytes may be taken, or 0 if they may be taken now."""
        passed_ms = max(0, now_ms - self._filled_ms)
        self._filled_ms = max(now_ms, self._filled_ms)
        self._balance = min(self._burst, self._balance + passed_ms * self._bytes_per_s)
        if self._balance > 0:
            return 0
        return -self._balance // self._bytes_per_s + 1

    def take(self, size_bytes: int) -> None:
        """Charge bytes to the bucket."""
        self._balance -= size_bytes * 1000
