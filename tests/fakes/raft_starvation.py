"""Three or more voters with the production timeouts, which can be starved, frozen and killed.

A starved voter runs in short slices between long pauses. Its Raft thread and its event loop are
scheduled separately, so a timer can fire before the messages that have arrived are read.
"""

from dataclasses import dataclass
from random import Random
from typing import Any

from millstream_raft.rules import ALL_RULES
from tests.fakes.raft_cluster import Cluster, LayeredNode
from tests.fakes.raft_timed_schedule import TIMES

_STEP_MS = 20
# A leader is stable once it has led for this long, which brokers need to register with it.
_STABLE_MS = 3_000


@dataclass(frozen=True)
class Starvation:
    """What happened while the voters were starved."""

    terms: int
    without_stable_leader_ms: int


class StarvedQuorum:
    """``config`` overrides fields of ``RaftConfig``."""

    def __init__(self, seed: int, count: int = 3, **config: Any) -> None:
        self._config = TIMES | config
        self._random = Random(seed)
        self.cluster = Cluster(self._new_node, count, seed=seed)
        self.running = set(self.cluster.ids)
        self.await_leader()

    def _new_node(self, cluster: Cluster, node_id: int, files: Any = None) -> LayeredNode:
        return LayeredNode(cluster, node_id, files, ALL_RULES, **self._config)

    @property
    def term(self) -> int:
        """The highest term of a running voter."""
        return max(self.cluster[node].term for node in self.running)

    @property
    def leader(self) -> int | None:
        """The running voter that leads in the highest term, and has committed an entry in it."""
        for node in self.running:
            if self.cluster[node].is_current and self.cluster[node].term == self.term:
                return node
        return None

    def run(self, duration_ms: int) -> None:
        """Let the running voters work without delays."""
        for _ in range(duration_ms // _STEP_MS):
            self.cluster.clock.advance(_STEP_MS)
            for node in sorted(self.running):
                self._read(node)
                self.cluster[node].tick()

    def await_leader(self) -> int:
        """Run until there is a leader, and return the milliseconds that this took."""
        for waited_ms in range(0, 60_000, _STEP_MS):
            if self.leader is not None:
                return waited_ms
            self.run(_STEP_MS)
        raise AssertionError("no leader was elected")

    def starve(self, duration_ms: int, mean_pause_ms: int) -> Starvation:
        """Let each voter run only between pauses of a random length."""
        first_term = self.term
        stable_ms = 0
        led_ms = 0
        wakes_ms = dict.fromkeys(sorted(self.running), 0.0)
        for now_ms in range(0, duration_ms, _STEP_MS):
            self.cluster.clock.advance(_STEP_MS)
            for node, wake_ms in wakes_ms.items():
                if wake_ms <= now_ms:
                    self._run_slice(node)
                    wakes_ms[node] = now_ms + self._random.expovariate(1 / mean_pause_ms)
            led_ms = 0 if self.leader is None else led_ms + _STEP_MS
            if led_ms > _STABLE_MS:
                stable_ms += _STEP_MS
        return Starvation(self.term - first_term, duration_ms - stable_ms)

    def freeze(self, node: int) -> None:
        """Stop a voter without closing its connections, as when its machine disappears."""
        self.running.remove(node)
        self.cluster.network.remove(node)

    def kill(self, node: int) -> None:
        """Stop a voter, and close its connections."""
        self.freeze(node)
        for other in sorted(self.running):
            self.cluster[other].disconnected(node)

    def restart(self, node: int) -> None:
        """Start a frozen or killed voter again."""
        files = self.cluster[node].files.after_kill()
        self.cluster.nodes[node] = self._new_node(self.cluster, node, files)
        for other in sorted(self.running):
            self.cluster[other].connected(node)
        self.running.add(node)

    def _run_slice(self, node: int) -> None:
        if self._random.random() < 0.5:
            self.cluster[node].tick()
        self._read(node)
        self.cluster[node].tick()

    def _read(self, node: int) -> None:
        for sender in self.cluster.ids:
            self.cluster.network.deliver(sender, node)
