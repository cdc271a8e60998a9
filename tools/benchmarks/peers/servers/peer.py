"""The base class for the servers of every system."""

import socket
import time
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from millstream_server.local_cluster.process import NodeProcess
from millstream_server.runtime.network.ports import LOOPBACK, ReservedPorts
from tests.cluster.request_cost.versions import CHECKOUT
from tools.benchmarks.peers.sessions import kill_session

NODES = 3
_START_TIMEOUT_S = 120
_POLL_S = 0.1
_LOG_LINES_SHOWN = 5


class StartError(RuntimeError):
    """A server exited or did not open its port in time. The message includes the end of its log."""


class Servers(ABC):
    """The servers of one system: processes on loopback, three of which hold the data.

    ``programs`` is the folder that ``install`` filled, and ``folder`` holds the servers' files. The
    servers are killed instead of being shut down, because their data is not needed afterwards.
    """

    # Packages of the client libraries, from PyPI.
    packages: Sequence[str] = ()
    # Whether acknowledgements can wait for the disks.
    can_sync = True
    # How many unmeasured runs of a producer precede the measurements.
    warm_up_runs = 1
    # The version of Millstream that the servers and clients run, if they use it.
    millstream = CHECKOUT

    def __init__(self, programs: Path, folder: Path) -> None:
        self.programs = programs
        self.folder = folder
        # The connection settings for clients. They must be serializable as JSON.
        self.connection: dict[str, Any] = {}
        self._ports = ReservedPorts()
        self._processes: dict[str, NodeProcess] = {}

    @classmethod
    @abstractmethod
    def install(cls, programs: Path) -> str:
        """Install the servers unless the folder already has them, and return their version. Raises
        NotInstalledError."""

    @abstractmethod
    def start(self) -> None:
        """Start all servers and wait until clients can connect. Raises StartError."""

    def sync_writes(self) -> None:
        """Make new topics acknowledge records only after the replicas have synced them to disk."""
        self.connection["sync"] = True

    def sessions(self) -> dict[str, int]:
        """Return the process ids by the names that clients use. Each process is a session
        leader."""
        return {name: process.pid or 0 for name, process in self._processes.items()}

    def restart_ended(self) -> None:
        """Restart the servers that were killed."""
        for process in self._processes.values():
            if not process.is_running:
                process.start()

    def stop(self) -> None:
        """Kill every server."""
        for session in self.sessions().values():
            kill_session(session)
        for process in self._processes.values():
            process.kill()
        self._ports.close()

    def ports(self, count: int) -> list[int]:
        """Return free ports, which stay reserved until ``stop``."""
        return self._ports.take_all([0] * count)

    def launch(
        self, name: str, command: Sequence[str], environment: Mapping[str, str] | None = None
    ) -> NodeProcess:
        """Start a server, with variables added to the environment."""
        given = [f"{variable}={value}" for variable, value in (environment or {}).items()]
        log = self.folder / f"{name}.log"
        whole = ["/usr/bin/env", *given, *command]
        process = self._processes[name] = NodeProcess(whole, log, outlive_parent=False)
        process.start()
        return process

    def wait_for_port(self, name: str, port: int) -> None:
        """Wait until a server accepts connections. Raises StartError."""
        process = self._processes[name]
        deadline = time.monotonic() + _START_TIMEOUT_S
        while True:
            try:
                socket.create_connection((LOOPBACK, port), 1).close()
                return
            except OSError:
                if not process.is_running or time.monotonic() >= deadline:
                    tail = "\n  ".join(process.log_tail(_LOG_LINES_SHOWN))
                    raise StartError(f"{name} is not listening on port {port}:\n  {tail}") from None
            time.sleep(_POLL_S)
