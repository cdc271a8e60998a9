"""Adds up the results of the brokers' copies of sealed segments, across restarts."""

import threading
from collections import Counter

from tools.campaigns.faults import scrapes
from tools.campaigns.faults.world import World

_INTERVAL_S = 2.0


class CopyCounts:
    """A thread that reads the metric throughout a campaign. It misses the copies between the last
    scrape of a process and its exit, so the totals are lower bounds."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._by_pid: dict[int | None, dict[str, int]] = {}

    def start(self) -> None:
        """Begin to watch the running cluster."""
        self._thread.start()

    def stop(self) -> None:
        """Stop watching."""
        self._stopping.set()

    def totals(self) -> Counter[str]:
        """Return the number of segments for each result."""
        totals: Counter[str] = Counter()
        for counts in list(self._by_pid.values()):
            totals.update(counts)
        return totals

    def _run(self) -> None:
        cluster = self._world.cluster
        while not self._stopping.wait(_INTERVAL_S):
            for broker in cluster.plan.with_role("broker"):
                pid = cluster.pid(broker.name)
                counts = scrapes.seal_copies(broker)
                if counts and cluster.pid(broker.name) == pid:
                    self._by_pid[pid] = counts
