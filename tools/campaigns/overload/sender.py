"""One sender of the load: when its requests are due, and their results."""

import asyncio
import math
import time
from collections import Counter
from dataclasses import dataclass, field

TOPIC = "load"
# A small topic for the workloads that read.
READ_TOPIC = "read"
LINE_BYTES = 100
_TICK_S = 0.02


@dataclass(frozen=True)
class Target:
    """The node that a sender connects to, and a partition of each topic that the node leads."""

    address: str
    kafka_address: str
    syslog_port: int
    topic_id: bytes
    partition: int
    read_topic_id: bytes
    read_partition: int


@dataclass
class Tally:
    """The results of all senders of a phase."""

    answered: int = 0
    # The number of acknowledged lines by source. A source numbers its lines from zero.
    acknowledged: Counter[str] = field(default_factory=Counter)
    errors: Counter[str] = field(default_factory=Counter)
    disconnects: int = 0
    datagrams: int = 0
    latencies_s: list[float] = field(default_factory=list)


def line(source: str, number: int) -> bytes:
    return f"<{source} {number}>".encode().ljust(LINE_BYTES, b".")


class Sender:
    """Requests become due at a fixed rate, whether or not the earlier ones were answered."""

    def __init__(
        self, name: str, target: Target, tally: Tally, rate: float, depth: int, *, timed=False
    ) -> None:
        """``depth`` is the maximum number of requests in flight. ``timed`` records every
        latency."""
        self.name, self.target, self.tally, self.depth = name, target, tally, depth
        self._rate, self._timed = rate, timed
        self._began_s = time.monotonic()
        self._taken = 0

    async def take(self, most: int) -> int:
        """Wait until a request is due. Return how many to send now."""
        if self._rate < math.inf:
            if (early_s := self._began_s + self._taken / self._rate - time.monotonic()) > 0:
                await asyncio.sleep(max(early_s, _TICK_S))
            due = int(self._rate * (time.monotonic() - self._began_s)) + 1
            most = max(1, min(most, due - self._taken))
        self._taken += most
        return most

    def succeeded(self, sent_s: float, source: str | None) -> None:
        """Count a successful request. If it stored a line, ``source`` is that line's source."""
        self.tally.answered += 1
        if source is not None:
            self.tally.acknowledged[source] += 1
        if self._timed:
            self.tally.latencies_s.append(time.monotonic() - sent_s)
