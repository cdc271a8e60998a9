"""A whole cluster inside the process of a test, started in a fraction of a second."""

import logging
import shutil
import tempfile
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from datetime import timedelta
from pathlib import Path
from types import TracebackType
from typing import Any, Self

import structlog

from millstream import UnavailableError, UnknownTopicError
from millstream_protocol.errors import ServiceError
from millstream_server.cluster.topic_lookup import topic_by_name
from millstream_server.node.config import NodeConfig
from millstream_server.node.config.listener_syntax import format_entries, parse_entries
from millstream_server.node.config.listeners import Listener, with_ports
from millstream_server.runtime.network.ports import PortsTakenError, ReservedPorts
from millstream_server.runtime.system.platform import memory_folder
from millstream_server.testing.moving_clock import MovingClock
from millstream_server.testing.node_thread import NodeThread

# The interval at which nodes check for expired records and committed offsets.
_CHECK_MS = 100
_OFFSETS_CHECK = "offsets.retention.check.interval.ms"
# Such frequent checks must not delete an empty group before a test has looked at it. This is the
# default interval of a real node.
_EMPTY_GROUP_MS = 600_000


class _Quiet:
    """Makes nodes log only errors while any cluster exists, unless the program has configured
    structlog."""

    def __init__(self) -> None:
        self._clusters = 0
        self._is_ours = False

    def begin(self) -> None:
        """Record that a cluster has started."""
        self._clusters += 1
        if not structlog.is_configured():
            self._is_ours = True
            errors = structlog.make_filtering_bound_logger(logging.ERROR)
            structlog.configure(wrapper_class=errors)

    def end(self) -> None:
        """Record that a cluster has been closed."""
        self._clusters -= 1
        if self._is_ours and not self._clusters:
            self._is_ours = False
            structlog.reset_defaults()


_quiet = _Quiet()


class Cluster:
    """A real cluster for tests: brokers, a metadata node and a group coordinator.

    ::

        with Cluster(brokers=3) as cluster:
            producer = Producer(bootstrap_servers=cluster.bootstrap_servers)

    Everything is in memory, unless a ``folder`` is given, which keeps its data for the next
    cluster. ``config`` has node settings, such as ``{"num.partitions": 3}``. As with the clients, a
    setting can also be a keyword, with underscores for dots: ``console_enable=True``. The
    cluster chooses the address of the first listener itself, and keeps further entries of
    ``listeners``, which should have port 0.
    """

    def __init__(
        self,
        brokers: int = 1,
        *,
        folder: str | Path | None = None,
        config: Mapping[str, Any] | None = None,
        **settings: Any,
    ) -> None:
        config = {**(config or {}), **{key.replace("_", "."): settings[key] for key in settings}}
        if brokers < 1:
            raise ValueError("a cluster needs at least one broker")
        _quiet.begin()
        self._closed = False
        self._keeps = folder is not None
        self._folder = Path(folder or tempfile.mkdtemp(prefix="millstream-", dir=memory_folder()))
        self._config = {
            "auto.create.topics.enable": True,
            "default.replication.factor": min(3, brokers),
            "offsets.topic.replication.factor": min(3, brokers),
            "offsets.topic.num.partitions": 4,
            "flush.mode": "page_cache",
            "kafka.listener": "127.0.0.1:0",
            "log.retention.check.interval.ms": _CHECK_MS,
            _OFFSETS_CHECK: _CHECK_MS,
            "group.empty.retention.ms": 0 if _OFFSETS_CHECK in config else _EMPTY_GROUP_MS,
            **config,
        }
        self._clock = MovingClock()
        self._nodes: dict[int, NodeThread] = {}
        self._configs: dict[int, NodeConfig] = {}
        self._reservations = ExitStack()
        try:
            self._start_all(brokers)
        except BaseException:
            self.close()
            raise

    def _start_all(self, brokers: int) -> None:
        if brokers == 1:
            self._start(1, "metadata,broker,coordinator")
        else:
            first = self._start(1, "metadata,coordinator")
            voters = f"1@127.0.0.1:{first.port}"
            for node_id in range(2, brokers + 2):
                self._start(node_id, "broker", {"controller.quorum.voters": voters})
        for node in self._nodes.values():
            node.wait_ready()
        # A topic that is created before the version is raised would get another hash.
        for node in self._nodes.values():
            node.wait_for_metadata_version()

    def _start(self, node_id: int, roles: str, more: Mapping[str, Any] | None = None) -> NodeThread:
        first, *others = parse_entries(self._config.get("listeners") or "127.0.0.1:0")
        config = NodeConfig.model_validate(
            {
                **self._config,
                **(more or {}),
                "node.id": node_id,
                "process.roles": roles,
                "cluster.id": "test",
                "data.dir": str(self._folder / str(node_id)),
                "listeners": format_entries([first._replace(host="127.0.0.1", port=0), *others]),
                "admin.listener": "",
            }
        )
        addresses = {"listeners": with_ports(config.listeners, self._reserve)}
        if config.has_kafka_listener:
            addresses["kafka_listener"] = with_ports(config.kafka_listener, self._reserve)
        config = self._configs[node_id] = config.model_copy(update=addresses)
        node = self._nodes[node_id] = NodeThread(config, self._clock)
        return node

    def _reserve(self, host: str, port: int) -> int:
        """Reserve a port until the cluster is closed, so that its node can restart on it. Returns
        the port, or a free one in place of 0."""
        ports = self._reservations.enter_context(ReservedPorts(host))
        # The node reports a port that is in use, and names the setting to change.
        with suppress(PortsTakenError):
            port = ports.take(port)
        return port

    @property
    def bootstrap_servers(self) -> str:
        """The addresses of the brokers, for Millstream's SDKs."""
        return self.bootstrap_servers_of("")

    @property
    def kafka_bootstrap(self) -> str:
        """The addresses of the brokers, for Kafka clients."""
        return self.kafka_bootstrap_of("")

    def bootstrap_servers_of(self, listener: str) -> str:
        """The gRPC addresses of the brokers on a named listener. Raises LookupError."""
        return ",".join(
            served.grpc.bound.address for served in self._of_brokers(listener) if served.grpc
        )

    def kafka_bootstrap_of(self, listener: str) -> str:
        """The Kafka addresses of the brokers on a named listener. Raises LookupError."""
        return ",".join(
            served.kafka.bound.address for served in self._of_brokers(listener) if served.kafka
        )

    def _of_brokers(self, name: str) -> list[Listener]:
        found = [
            listener
            for config in self._configs.values()
            if "broker" in config.process_roles
            for listener in config.all_listeners
            if name.upper() in (listener.name, listener.policy.name)
        ]
        if not found:
            raise LookupError(f"the brokers have no listener {name}")
        return found

    # ---- faults

    def leader(self, topic: str, partition: int = 0) -> int | None:
        """Id of the broker that leads a partition; None while there is none.

        This asks a node directly, so it needs no credentials. Raises UnknownTopicError.
        """
        if not self._nodes:
            raise UnavailableError("no node is running")
        try:
            state = topic_by_name(self._nodes[min(self._nodes)].current_image(), topic)
        except ServiceError as error:
            raise UnknownTopicError(error.message) from None
        return state.partitions[partition].leader_id

    def kill(self, node_id: int) -> None:
        """Kill a node as ``kill -9`` does. It stays down until ``restart``."""
        self._nodes.pop(node_id).kill()

    def kill_leader(self, topic: str, partition: int = 0) -> int:
        """Kill the broker that leads a partition; returns its id."""
        leader = self.leader(topic, partition)
        if leader is None:
            raise LookupError(f"{topic}-{partition} has no leader")
        self.kill(leader)
        return leader

    def stop(self, node_id: int) -> None:
        """Stop a node gracefully. It first transfers its leaderships to other nodes."""
        self._nodes.pop(node_id).stop()

    def restart(self, node_id: int) -> None:
        """Restart a node with its data and its address, and wait until it is ready."""
        if node_id in self._nodes:
            self.stop(node_id)
        node = self._nodes[node_id] = NodeThread(self._configs[node_id], self._clock)
        node.wait_ready()

    # ---- time

    def advance(self, ahead: timedelta | float) -> None:
        """Move the wall clock of the nodes forward, by seconds or a ``timedelta``. New records get
        later timestamps unless their producer sets them. Records and committed offsets that have
        now expired are deleted within a second or two."""
        seconds = ahead.total_seconds() if isinstance(ahead, timedelta) else ahead
        if seconds < 0:
            raise ValueError("time can only be moved forward")
        self._clock.ahead_ms += round(seconds * 1000)

    # ---- shutdown

    def close(self) -> None:
        """Stop all nodes, and delete the data unless the cluster was given a ``folder``."""
        nodes, self._nodes = self._nodes, {}
        for node in nodes.values():
            if self._keeps:
                node.stop()
            else:
                node.kill()
        for node in nodes.values():
            node.wait_cleaned_up()
        self._reservations.close()
        if not self._keeps:
            shutil.rmtree(self._folder, ignore_errors=True)
        if not self._closed:
            self._closed = True
            _quiet.end()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()
