"""Measures the elapsed time of a run, and the CPU time of the client and the servers."""

import time
from collections.abc import Collection
from dataclasses import dataclass

from tools.benchmarks.peers.sessions import cpu_seconds_of


@dataclass(frozen=True)
class Rate:
    """The result of a run, which lasts from the first send to the last acknowledgement, or from
    subscribing to the last record read."""

    records: int
    seconds: float
    client_cpu_s: float
    servers_cpu_s: float


class Stopwatch:
    """Starts when it is created. ``servers`` are the ids of the servers' processes."""

    def __init__(self, servers: Collection[int]) -> None:
        self._servers = servers
        self._servers_s = cpu_seconds_of(servers)
        self._client_s = time.process_time()
        self._begin_s = time.perf_counter()

    def stop(self, records: int) -> Rate:
        """Return the result of a run that has handled this many records."""
        return Rate(
            records,
            seconds=time.perf_counter() - self._begin_s,
            client_cpu_s=time.process_time() - self._client_s,
            servers_cpu_s=cpu_seconds_of(self._servers) - self._servers_s,
        )
