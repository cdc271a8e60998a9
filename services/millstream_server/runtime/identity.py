"""The identity of this process in its cluster."""

from msgspec import Struct

from millstream_metadata.image import NamedListener
from millstream_server.runtime.network.addresses import EVERYWHERE

ROLES = frozenset({"broker", "metadata", "coordinator"})


class NodeIdentity(Struct, frozen=True):
    """Identifies one process of a node. A restart changes only ``incarnation_id``, unless the
    configuration or the software changed."""

    cluster_id: str
    # Unique in the cluster, from 1.
    node_id: int
    # 16 random bytes, new at each start: distinguishes a restart from a retried registration.
    incarnation_id: bytes
    # The address that other nodes and the clients of the first listener connect to.
    host: str
    port: int
    # Rack or zone; empty if unknown.
    rack: str
    # Subset of ROLES.
    roles: frozenset[str]
    # Version of the software.
    version: str
    # The address that Kafka clients connect to. The port is 0 if the node has no Kafka listener.
    kafka_host: str = ""
    kafka_port: int = 0
    # All listeners except the first.
    listeners: tuple[NamedListener, ...] = ()
    # The names and glob patterns of the node's log topics.
    log_topics: tuple[str, ...] = ()

    @property
    def address(self) -> str:
        """``host:port`` in the format of gRPC."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{host}:{self.port}"

    @property
    def reachable_address(self) -> str:
        """``address``, or an empty string if it names all interfaces instead of a host."""
        return "" if self.host in EVERYWHERE else self.address

    def validate(self) -> None:
        """Raise a ValueError that names the invalid field, if there is one."""
        if not self.cluster_id:
            raise ValueError("cluster_id is empty")
        if not 1 <= self.node_id < 2**31:
            raise ValueError(f"node_id {self.node_id} is not between 1 and 2147483647")
        if len(self.incarnation_id) != 16:
            raise ValueError("incarnation_id is not 16 bytes long")
        if not self.roles or not self.roles <= ROLES:
            raise ValueError(f"roles {sorted(self.roles)} is not a subset of {sorted(ROLES)}")
        for port in (self.port, self.kafka_port):
            if not 0 <= port < 65536:
                raise ValueError(f"port {port} is not between 0 and 65535")
