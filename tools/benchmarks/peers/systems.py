"""The systems and client libraries that are compared."""

from dataclasses import dataclass, replace

from tests.cluster.request_cost.versions import Version
from tools.benchmarks.peers.servers.kafka import KafkaServers
from tools.benchmarks.peers.servers.millstream import MillstreamKafkaServers, MillstreamServers
from tools.benchmarks.peers.servers.nats import NatsServers
from tools.benchmarks.peers.servers.peer import Servers
from tools.benchmarks.peers.servers.rabbitmq import RabbitmqServers
from tools.benchmarks.peers.servers.redis import RedisServers


@dataclass(frozen=True)
class Library:
    """A client library; ``module`` is one of ``clients``."""

    name: str
    module: str
    # Whether the library can produce many records per call, and consume in columns.
    bulk: bool = False
    columns: bool = False
    # Whether this is only a second bulk method of a library that has its own column.
    only_bulk: bool = False


@dataclass(frozen=True)
class System:
    """Servers and the libraries that talk to them."""

    name: str
    servers: type[Servers]
    libraries: tuple[Library, ...]

    def at(self, version: Version) -> "System":
        """Return this system of Millstream with the servers and the SDK of another version."""
        servers = type(self.servers.__name__, (self.servers,), {"millstream": version})
        return replace(self, name=f"{self.name} {version.name}", servers=servers)


KAFKA_LIBRARIES = (
    Library("confluent-kafka", "kafka_confluent", bulk=True),
    Library("aiokafka", "kafka_aiokafka", bulk=True),
)
SYSTEMS = {
    "millstream": System(
        "Millstream",
        MillstreamServers,
        (
            Library("asyncio", "millstream_asyncio", bulk=True, columns=True),
            Library("blocking", "millstream_blocking", bulk=True, columns=True),
        ),
    ),
    "millstream-kafka": System("Millstream", MillstreamKafkaServers, KAFKA_LIBRARIES),
    "kafka": System("Kafka", KafkaServers, KAFKA_LIBRARIES),
    "rabbitmq": System(
        "RabbitMQ",
        RabbitmqServers,
        (
            Library("rstream", "rabbitmq_rstream", bulk=True),
            Library("rstream sub-entries", "rabbitmq_sub_entries", bulk=True, only_bulk=True),
        ),
    ),
    "nats": System("NATS", NatsServers, (Library("nats-py", "nats_py"),)),
    "redis": System("Redis", RedisServers, (Library("redis-py", "redis_py"),)),
}
