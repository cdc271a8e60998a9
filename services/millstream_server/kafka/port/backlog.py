"""Detects a client whose requests will time out before the node reaches them.

librdkafka sends any number of requests without waiting for responses, and socket buffers hold
thousands of small ones. When the oldest request times out, the client reconnects and sends all of
them again, while the node may still store the first copies. Without idempotence, that duplicates
and reorders records.

The node therefore closes such a connection in time, after it has responded to every request that it
began. The client sends the other records again, in their order and in large batches.

The client's next connection has to wait for a moment. A librdkafka producer that has lost all its
connections starts over from its bootstrap servers, on another thread than the one that reconnects.
If that thread is late, it closes the new connection while a batch is in flight, and the batch is
stored twice.

This module does no I/O.
"""

# Clients that limit their requests in flight allow five. Their queue cannot grow.
_DEEP_REQUESTS = 8
# The node sees only its own side of the queue, and the client's send buffer can hold forty times as
# much. A queue that takes this long to serve may therefore hide ten seconds.
_SLOW_S = 0.25


class Backlog:
    """Tracks the request queue of one connection, from samples about a second apart."""

    __slots__ = ("_request_bytes", "_sampled_s", "_since_s", "bytes", "requests")

    def __init__(self, now_s: float) -> None:
        self._sampled_s = self._since_s = now_s
        #: The requests that have left the queue since the last sample. The connection counts them.
        self.requests = self.bytes = 0
        # The mean size of recent requests.
        self._request_bytes = 0

    def sample(self, queued_bytes: int, now_s: float) -> float:
        """Return for how many seconds the queue has been both deep and slow."""
        if self.requests:
            self._request_bytes = self.bytes // self.requests
        deep = queued_bytes > _DEEP_REQUESTS * self._request_bytes
        slow = queued_bytes * (now_s - self._sampled_s) > _SLOW_S * self.bytes
        if not (deep and slow):
            self._since_s = now_s
        self._sampled_s = now_s
        self.requests = 0
        self.bytes = 0
        return now_s - self._since_s


class ReconnectPauses:
    """The hosts whose new connections have to wait, because a producer there was disconnected."""

    def __init__(self, pause_s: float) -> None:
        self._pause_s = pause_s
        self._ends_s: dict[str, float] = {}

    def begin(self, host: str, now_s: float) -> None:
        """Record that a producer on this host is being disconnected."""
        self._ends_s = {other: end_s for other, end_s in self._ends_s.items() if end_s > now_s}
        self._ends_s[host] = now_s + self._pause_s

    def left_s(self, host: str, now_s: float) -> float:
        """Return how long a new connection of this host waits before its first request begins."""
        return max(0.0, self._ends_s.get(host, now_s) - now_s)
