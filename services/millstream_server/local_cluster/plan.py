"""The plan of a local cluster: its nodes with their ports, folders and configuration.

Node ids are consecutive: metadata nodes first, then brokers, then coordinators.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

CONFIG_FILE = "node.toml"
LOG_FILE = "node.log"
DATA_FOLDER = "data"

# The gRPC port and the admin port.
PORTS_PER_NODE = 2
_REPLICATION_FACTOR_MAX = 3


@dataclass(frozen=True)
class NodePlan:
    """The plan of one process of the cluster."""

    # Role and number, such as "broker-1": names the node's folder, and selects a node to kill.
    name: str
    role: str
    node_id: int
    port: int
    admin_port: int
    folder: Path
    # The node's settings, by their dotted names.
    config: Mapping[str, Any] = field(default_factory=dict)
    # 0: the node has no Kafka listener.
    kafka_port: int = 0

    @property
    def label(self) -> str:
        """Role and node id, such as "broker 4": names the node in output for people."""
        return f"{self.role} {self.node_id}"

    @property
    def admin_address(self) -> str:
        """host:port of the admin port."""
        return f"127.0.0.1:{self.admin_port}"

    @property
    def address(self) -> str:
        """host:port of the gRPC port."""
        return f"127.0.0.1:{self.port}"

    @property
    def kafka_address(self) -> str:
        """host:port of the Kafka port; empty if there is none."""
        return f"127.0.0.1:{self.kafka_port}" if self.kafka_port else ""

    @property
    def config_path(self) -> Path:
        """The node's configuration file."""
        return self.folder / CONFIG_FILE

    @property
    def log_path(self) -> Path:
        """The log file of the process."""
        return self.folder / LOG_FILE

    def toml(self) -> str:
        """The configuration as a TOML document."""
        return "".join(f"{_key(key)} = {_value(self.config[key])}\n" for key in self.config)


@dataclass(frozen=True)
class ClusterPlan:
    """All processes of the cluster, in the order in which they start."""

    cluster_id: str
    folder: Path
    nodes: tuple[NodePlan, ...]

    @property
    def bootstrap_servers(self) -> str:
        """Addresses of the brokers, in the format that clients use."""
        return ",".join(node.address for node in self.with_role("broker"))

    @property
    def kafka_bootstrap(self) -> str:
        """Addresses of the brokers for Kafka clients; empty if they have no Kafka listeners."""
        return ",".join(node.kafka_address for node in self.with_role("broker") if node.kafka_port)

    def with_role(self, role: str) -> tuple[NodePlan, ...]:
        """The nodes of a role, by number."""
        return tuple(node for node in self.nodes if node.role == role)


def port_count(metadata: int, brokers: int, coordinators: int) -> int:
    """How many ports ``plan_cluster`` needs."""
    return PORTS_PER_NODE * (metadata + brokers + coordinators)


def plan_cluster(
    folder: Path,
    ports: Sequence[int],
    *,
    cluster_id: str,
    metadata: int = 3,
    brokers: int = 3,
    coordinators: int = 2,
    config: Mapping[str, Any] | None = None,
    node_configs: Mapping[int, Mapping[str, Any]] | None = None,
    kafka_ports: Sequence[int] = (),
) -> ClusterPlan:
    """Plan a cluster. ``ports`` has the gRPC port and the admin port of each node, in the order of
    node ids. ``config`` is added to every node's configuration, ``node_configs`` to that of single
    nodes, by id. ``kafka_ports``, if given, has a port for each broker, then each coordinator.

    Raises ValueError if a role has no node, or if the number of ports is not ``port_count``.
    """
    counts = {"metadata": metadata, "broker": brokers, "coordinator": coordinators}
    for role, count in counts.items():
        if count < 1:
            raise ValueError(f"a cluster needs at least one {role}")
    kafka_fits = len(kafka_ports) in (0, brokers + coordinators)
    if len(ports) != port_count(metadata, brokers, coordinators) or not kafka_fits:
        raise ValueError("the number of ports does not match the number of nodes")
    rows = [(role, number) for role, count in counts.items() for number in range(1, count + 1)]
    voters = [f"{index + 1}@127.0.0.1:{ports[PORTS_PER_NODE * index]}" for index in range(metadata)]
    own = node_configs or {}
    kafka_port_of = dict(enumerate(kafka_ports, metadata + 1))
    # The replication factors are set explicitly. Otherwise they would depend on how many brokers
    # are running when a topic is created.
    shared = {**_replication_factors(brokers), **(config or {})}
    nodes = tuple(
        _node(
            folder,
            cluster_id,
            voters,
            role,
            number,
            node_id,
            ports,
            kafka_port_of.get(node_id, 0),
            {**shared, **own.get(node_id, {})},
        )
        for node_id, (role, number) in enumerate(rows, 1)
    )
    return ClusterPlan(cluster_id, folder, nodes)


def _replication_factors(brokers: int) -> dict[str, Any]:
    factor = min(_REPLICATION_FACTOR_MAX, brokers)
    return {"default.replication.factor": factor, "offsets.topic.replication.factor": factor}


def _node(
    folder: Path,
    cluster_id: str,
    voters: list[str],
    role: str,
    number: int,
    node_id: int,
    ports: Sequence[int],
    kafka_port: int,
    extra: Mapping[str, Any],
) -> NodePlan:
    name = f"{role}-{number}"
    port, admin_port = ports[PORTS_PER_NODE * (node_id - 1) : PORTS_PER_NODE * node_id]
    own = folder / name
    config: dict[str, Any] = {
        "log.format": "json",
        **extra,
        # These come last, so that no other configuration overrides them.
        "node.id": node_id,
        "process.roles": [role],
        "cluster.id": cluster_id,
        "data.dir": str(own / DATA_FOLDER),
        "listeners": f"127.0.0.1:{port}",
        "admin.listener": f"127.0.0.1:{admin_port}",
        "controller.quorum.voters": voters,
    }
    if kafka_port:
        config["kafka.listener"] = f"127.0.0.1:{kafka_port}"
    return NodePlan(name, role, node_id, port, admin_port, own, config, kafka_port)


def _key(key: str) -> str:
    # Quoted, a key with dots is one key and not a table; nodes accept both.
    return f'"{key}"'


def _value(value: Any) -> str:
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, int):
        return str(value)
    if isinstance(value, (list, tuple)):
        return "[" + ", ".join(_value(item) for item in value) + "]"
    text = str(value).replace("\\", "\\\\").replace('"', '\\"')
    return f'"{text}"'
