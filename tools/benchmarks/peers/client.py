"""The interface that the benchmark needs from each client library."""

from abc import ABC, abstractmethod
from collections.abc import Awaitable, Collection
from typing import Any

from tools.benchmarks.peers.log_lines import Load
from tools.benchmarks.peers.paced import PacedRecords
from tools.benchmarks.peers.stopwatch import Rate

# Blocking libraries return a value, the others a coroutine.
type Outcome[Value] = Value | Awaitable[Value]
LINGER_MS = 5


class Client(ABC):
    """A client library. ``connection`` holds the connection settings that the servers provide, and
    ``servers`` the ids of their processes."""

    def __init__(self, connection: dict[str, Any], servers: Collection[int] = ()) -> None:
        self.connection = connection
        self.servers = servers

    @abstractmethod
    def create_topic(self, topic: str) -> Outcome[None]:
        """Create a topic with three partitions of three replicas, and wait until all are in
        sync."""

    @abstractmethod
    def leader(self, topic: str) -> Outcome[str]:
        """Return the name of the server that leads the first partition."""

    @abstractmethod
    def produce(self, topic: str, load: Load) -> Outcome[Rate]:
        """Send all records, one per call, and wait for their acknowledgements."""

    def produce_bulk(self, topic: str, load: Load) -> Outcome[Rate]:
        """Like ``produce``, but with many records per call."""
        raise NotImplementedError

    @abstractmethod
    def consume(self, topic: str, records: int) -> Outcome[Rate]:
        """Read a topic from the start, an object for each record."""

    def consume_columns(self, topic: str, records: int) -> Outcome[Rate]:
        """Like ``consume``, but without creating an object per record."""
        raise NotImplementedError

    @abstractmethod
    def send_paced(self, topic: str, records: PacedRecords) -> Outcome[None]:
        """Send records at a fixed rate without lingering. If ``records.are_received`` is set,
        consume them concurrently."""

    def callback_producer(self, topic: str, linger_ms: int, transactional_id: str = "") -> Any:
        """Return a blocking producer with confluent-kafka's methods, if the library has one."""
        raise NotImplementedError
