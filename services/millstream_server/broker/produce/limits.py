"""Limits in-flight produce bytes per broker and per connection (invariant 40, bounded
resources)."""

from millstream_protocol.errors import Reason, ServiceError

# While a broker has this much in flight, each connection may have only one request in flight, as in
# Kafka. A longer queue would add no throughput, and would make every request wait longer.
_PIPELINED_REQUESTS_MAX = 1_024
_PIPELINED_BYTES_MAX = 64 * 1024 * 1024


class ByteBudget:
    """Counts bytes against its own limit and against the limit of its parent budget."""

    __slots__ = ("_limit", "_parent", "_what", "requests", "throttled", "used")

    def __init__(self, limit: int, what: str, parent: "ByteBudget | None" = None) -> None:
        self._limit = limit
        self._what = what
        self._parent = parent
        self.used = 0
        self.requests = 0
        # The number of requests that this budget has rejected.
        self.throttled = 0

    def take(self, size: int, retry_after_ms: int) -> None:
        """Reserve bytes in this budget and its parent, or reserve none and raise THROTTLED.

        An unused budget accepts one request of any size. Otherwise a request that is larger than
        the limit could never be served.
        """
        if self.used and self.used + size > self._limit:
            self.throttled += 1
            raise ServiceError(
                Reason.THROTTLED,
                f"{self.used} bytes are already in flight on this {self._what}, "
                f"and the limit is {self._limit}",
                retry_after_ms=retry_after_ms,
            )
        if self._parent is not None:
            self._parent.take(size, retry_after_ms)
        self.used += size
        self.requests += 1

    @property
    def may_pipeline(self) -> bool:
        """False if the connection's next request should wait until its earlier ones complete."""
        broker = self._parent or self
        return not self.requests or (
            broker.requests < _PIPELINED_REQUESTS_MAX and broker.used < _PIPELINED_BYTES_MAX
        )

    def has_capacity(self, size: int) -> bool:
        """Return True if ``take`` would succeed."""
        if self.used and self.used + size > self._limit:
            return False
        return self._parent is None or self._parent.has_capacity(size)

    def give_back(self, size: int) -> None:
        """Release the bytes that one request reserved."""
        if size > self.used:
            raise ValueError(f"cannot release {size} bytes: only {self.used} are reserved")
        self.used -= size
        self.requests -= 1
        if self._parent is not None:
            self._parent.give_back(size)
