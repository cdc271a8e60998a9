"""Starts, monitors, kills and stops the processes of a local cluster."""

import sys
import threading
import time
import uuid
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import TracebackType
from typing import Any

from millstream_server.local_cluster.connection import write_connection
from millstream_server.local_cluster.plan import (
    PORTS_PER_NODE,
    ClusterPlan,
    NodePlan,
    plan_cluster,
    port_count,
)
from millstream_server.local_cluster.process import NodeProcess
from millstream_server.local_cluster.readiness import is_ready
from millstream_server.runtime.network.ports import ReservedPorts

START_TIMEOUT_S = 60.0
_READY_KEY = "ready.timeout.ms"
_READY_TIMEOUT_MS = 20_000
STOP_TIMEOUT_S = 20.0
_POLL_S = 0.05
_LOG_LINES_SHOWN = 5

# Metadata nodes last: brokers and coordinators need them to hand over their work.
_STOP_ORDER = ("coordinator", "broker", "metadata")


class ClusterStartError(RuntimeError):
    """A node exited or was not ready in time. The message has the last lines of its log."""


class UnknownNodeError(KeyError):
    """The cluster has no node of this name."""

    def __init__(self, name: str, known: Sequence[str]) -> None:
        super().__init__(name)
        self.message = f"there is no node {name}; the nodes are {', '.join(known)}"

    def __str__(self) -> str:
        return self.message


def serve_command(node: NodePlan) -> list[str]:
    """The command of a real node."""
    # The timeout is shorter than the default, because a local cluster should be usable soon, even
    # if a broker is still catching up.
    timeout = [] if _READY_KEY in node.config else ["-X", f"{_READY_KEY}={_READY_TIMEOUT_MS}"]
    return [
        sys.executable,
        "-m",
        "millstream_server.cli",
        "serve",
        "--config",
        str(node.config_path),
        *timeout,
    ]


def admin_port_is_ready(node: NodePlan) -> bool:
    """True if a real node is ready."""
    return is_ready("127.0.0.1", node.admin_port)


def format_folders(plan: ClusterPlan) -> None:
    """Format the data folders of real nodes; see ``formatting``."""
    # Imported here because it imports the whole server, which this module does not need otherwise.
    from millstream_server.local_cluster.formatting import format_nodes

    format_nodes(plan)


class LocalCluster:
    """The processes of a plan. Any thread may call the methods. Only ``kill`` and ``restart``
    may be called by several threads at once.

    Without ``outlive_parent``, every node is killed when this process exits for any reason.
    """

    def __init__(
        self,
        plan: ClusterPlan,
        *,
        command: Callable[[NodePlan], list[str]] = serve_command,
        ready: Callable[[NodePlan], bool] = admin_port_is_ready,
        prepare: Callable[[ClusterPlan], None] = format_folders,
        outlive_parent: bool = False,
        ports: ReservedPorts | None = None,
    ) -> None:
        """``ports`` are the reservations that ``create`` made. ``stop`` releases them."""
        self.plan = plan
        self._ports = ports
        self._command = command
        self._ready = ready
        self._prepare = prepare
        self._outlive_parent = outlive_parent
        self._lock = threading.RLock()
        self._processes: dict[str, NodeProcess] = {}
        # One thread starts all processes, because Linux kills them when that thread exits (see
        # ``exiting_with_parent``).
        self._starter = ThreadPoolExecutor(1, thread_name_prefix="node-starter")

    @classmethod
    def create(
        cls,
        folder: Path,
        *,
        metadata: int = 3,
        brokers: int = 3,
        coordinators: int = 2,
        broker_ports: Sequence[int] = (),
        ports: Sequence[int] = (),
        kafka_ports: Sequence[int] = (),
        cluster_id: str = "",
        config: Mapping[str, Any] | None = None,
        node_configs: Mapping[int, Mapping[str, Any]] | None = None,
        outlive_parent: bool = False,
    ) -> "LocalCluster":
        """Plan a cluster on free loopback ports, which stay reserved until ``stop``. Does not start
        it.

        ``broker_ports`` are the gRPC ports of the first brokers. ``ports``, if given, are all
        ports, in the order of ``plan_cluster``. ``config`` is added to every node's configuration,
        with dotted names as keys; ``node_configs`` to that of single nodes, by id. Raises
        PortsTakenError and ValueError.

        Brokers and coordinators get Kafka listeners, unless ``config`` has an empty
        ``kafka.listener``. The first brokers use the ports in ``kafka_ports``, if they are free.
        """
        speakers = 0 if (config or {}).get("kafka.listener") == "" else brokers + coordinators
        preferred = [*kafka_ports, *[0] * speakers][:speakers]
        wanted = list(ports) or [0] * port_count(metadata, brokers, coordinators)
        for index, port in enumerate(broker_ports[:brokers]):
            wanted[PORTS_PER_NODE * (metadata + index)] = port
        reserved = ReservedPorts()
        try:
            plan = plan_cluster(
                folder.absolute(),
                reserved.take_all(wanted),
                cluster_id=cluster_id or str(uuid.uuid4()),
                metadata=metadata,
                brokers=brokers,
                coordinators=coordinators,
                config=config,
                node_configs=node_configs,
                kafka_ports=[reserved.take_preferred(port) for port in preferred],
            )
        except BaseException:
            reserved.close()
            raise
        return cls(plan, outlive_parent=outlive_parent, ports=reserved)

    @property
    def bootstrap_servers(self) -> str:
        """Addresses of the brokers, in the format that clients use."""
        return self.plan.bootstrap_servers

    @property
    def kafka_bootstrap(self) -> str:
        """Addresses of the brokers for Kafka clients."""
        return self.plan.kafka_bootstrap

    def node(self, name: str) -> NodePlan:
        """A node by name. Raises UnknownNodeError."""
        for node in self.plan.nodes:
            if node.name == name:
                return node
        raise UnknownNodeError(name, [node.name for node in self.plan.nodes])

    def node_by_id(self, node_id: int) -> NodePlan:
        """A node by id. Raises UnknownNodeError."""
        for node in self.plan.nodes:
            if node.node_id == node_id:
                return node
        raise UnknownNodeError(str(node_id), [str(node.node_id) for node in self.plan.nodes])

    def start(
        self,
        timeout_s: float = START_TIMEOUT_S,
        progress: Callable[[int, int], None] = lambda ready, total: None,
    ) -> None:
        """Start all nodes and wait until each is ready. ``progress`` gets the number of ready nodes
        and of all nodes. Raises ClusterStartError, or any error of ``prepare``; then no node is
        left running."""
        try:
            for node in self.plan.nodes:
                self._write(node)
            # On the starter thread, because the caller's thread may already run an event loop.
            self._starter.submit(self._prepare, self.plan).result()
            for node in self.plan.nodes:
                self._launch(node)
            self._write_connection()
            self.wait_ready(timeout_s, progress)
        except BaseException:
            self.kill_all()
            raise

    def wait_ready(
        self,
        timeout_s: float = START_TIMEOUT_S,
        progress: Callable[[int, int], None] = lambda ready, total: None,
    ) -> None:
        """Wait until every node is ready. Raises ClusterStartError if a node exits or the timeout
        expires."""
        deadline = time.monotonic() + timeout_s
        waiting = list(self.plan.nodes)
        while waiting:
            for node in waiting:
                if not self.is_running(node.name):
                    raise ClusterStartError(self._failure(node, "exited before it was ready"))
            waiting = [node for node in waiting if not self._ready(node)]
            progress(len(self.plan.nodes) - len(waiting), len(self.plan.nodes))
            if waiting and time.monotonic() >= deadline:
                raise ClusterStartError(
                    self._failure(waiting[0], f"was not ready after {timeout_s:g} s")
                )
            if waiting:
                time.sleep(_POLL_S)

    def is_running(self, name: str) -> bool:
        """True while the node's process is running. Raises UnknownNodeError."""
        self.node(name)
        with self._lock:
            process = self._processes.get(name)
            return process is not None and process.is_running

    def pid(self, name: str) -> int | None:
        """Process id of a node; None before its first start. Raises UnknownNodeError."""
        self.node(name)
        with self._lock:
            process = self._processes.get(name)
            return None if process is None else process.pid

    def ended(self) -> list[str]:
        """Names of the nodes that are not running."""
        return [node.name for node in self.plan.nodes if not self.is_running(node.name)]

    def kill(self, name: str) -> None:
        """Kill a node with SIGKILL, like a crash. Raises UnknownNodeError."""
        self.node(name)
        with self._lock:
            if name in self._processes:
                self._processes[name].kill()

    def restart(self, name: str) -> None:
        """Restart a node that has exited, without waiting until it is ready. Raises
        UnknownNodeError, or RuntimeError if the node is running."""
        self._launch(self.node(name))
        self._write_connection()

    def stop(self, timeout_s: float = STOP_TIMEOUT_S) -> None:
        """Stop every node gracefully, metadata nodes last. Kill those that do not stop in time."""
        deadline = time.monotonic() + timeout_s
        with self._lock:
            for role in _STOP_ORDER:
                ours = [
                    self._processes[node.name]
                    for node in self.plan.with_role(role)
                    if node.name in self._processes
                ]
                for process in ours:
                    process.terminate()
                for process in ours:
                    if not process.wait(max(0.0, deadline - time.monotonic())):
                        process.kill()
        self._release()

    def kill_all(self) -> None:
        """Kill every node."""
        with self._lock:
            for process in self._processes.values():
                process.kill()
        self._release()

    def leave_running(self) -> None:
        """Release the cluster without stopping its processes. Raises RuntimeError unless it was
        created with ``outlive_parent``."""
        if not self._outlive_parent:
            raise RuntimeError(
                "the nodes cannot outlive this process: create the cluster with outlive_parent=True"
            )
        with self._lock:
            self._processes.clear()
        self._release()

    def __enter__(self) -> "LocalCluster":
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.stop()

    def _release(self) -> None:
        self._starter.shutdown(wait=False)
        if self._ports is not None:
            self._ports.close()

    def _write(self, node: NodePlan) -> None:
        node.folder.mkdir(parents=True, exist_ok=True)
        node.config_path.write_text(node.toml())

    def _launch(self, node: NodePlan) -> None:
        with self._lock:
            process = self._processes.get(node.name)
            if process is None:
                process = NodeProcess(
                    self._command(node), node.log_path, outlive_parent=self._outlive_parent
                )
                self._processes[node.name] = process
            self._starter.submit(process.start).result()

    def _write_connection(self) -> None:
        with self._lock:
            pids = {node.name: self.pid(node.name) for node in self.plan.nodes}
            write_connection(self.plan, pids)

    def _failure(self, node: NodePlan, what: str) -> str:
        with self._lock:
            process = self._processes.get(node.name)
        tail = [] if process is None else process.log_tail(_LOG_LINES_SHOWN)
        shown = "".join(f"\n  {line}" for line in tail)
        return f"{node.label} {what}; the last lines of {node.log_path}:{shown}"
