"""Reports the nodes of a local cluster that exit, and starts them again."""

import os

from millstream_server.cli.invocation.output import Output
from millstream_server.local_cluster import LocalCluster

# The pause keeps a node that crashes repeatedly from using all the CPU.
_RESTART_PAUSE_S = 2.0


class NodeWatch:
    """Restarts a node after a pause, or without ``restarts`` only when the user asks for it."""

    def __init__(self, cluster: LocalCluster, output: Output, *, restarts: bool) -> None:
        self._cluster = cluster
        self._output = output
        self._restarts = restarts
        self._exited_s: dict[str, float] = {}
        self._is_asked = False

    def ask_for_restart(self) -> None:
        """Make the next ``check`` start every node that is down. A signal handler may call this."""
        self._is_asked = True

    def check(self, now_s: float) -> None:
        """Report the nodes that have exited since the last call, and start those that are due."""
        is_asked = self._is_asked
        if is_asked:
            self._is_asked = False
        down = self._cluster.ended()
        if is_asked and not down:
            self._output.note("no node is down")
        for name in down:
            label = self._cluster.node(name).label
            if name not in self._exited_s:
                self._exited_s[name] = now_s
                self._output.note(f"{label} exited; {self._next_step()}")
            if is_asked or (self._restarts and now_s - self._exited_s[name] >= _RESTART_PAUSE_S):
                del self._exited_s[name]
                self._cluster.restart(name)
                self._output.note(f"{label} restarted as process {self._cluster.pid(name)}")

    def _next_step(self) -> str:
        if self._restarts:
            return f"restarting it in {_RESTART_PAUSE_S:g} s"
        return f"it stays down until you run: kill -USR1 {os.getpid()}"
