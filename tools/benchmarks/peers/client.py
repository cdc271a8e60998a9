"""What a client library must do to take part."""

from abc import ABC, abstractmethod
from collections.abc import Awaitable
from typing import Any, TypeAlias, TypeVar

from tools.benchmarks.peers.log_lines import Load
from tools.benchmarks.peers.paced import PacedRecords

Value = TypeVar("Value")
# Blocking libraries return a value, the others a coroutine.
Outcome: TypeAlias = Value | Awaitable[Value]
# Records, and the seconds that they took: from the first that was sent to the last acknowledgement,
# or from subscribing to the last that was read.
Rate = tuple[int, float]
LINGER_MS = 5


class Client(ABC):
    """``connection`` is what the servers of the system have told."""

    def __init__(self, connection: dict[str, Any]) -> None:
        self.connection = connection

    @abstractmethod
    def create_topic(self, topic: str) -> Outcome[None]:
        """Make three partitions with three replicas; return when all of them are in sync."""

    @abstractmethod
    def leader(self, topic: str) -> Outcome[str]:
        """The process that leads the first partition."""

    @abstractmethod
    def produce(self, topic: str, load: Load) -> Outcome[Rate]:
        """Send all records, a call for each, until they are acknowledged."""

    def produce_bulk(self, topic: str, load: Load) -> Outcome[Rate]:
        """The same with many records in a call."""
        raise NotImplementedError

    @abstractmethod
    def consume(self, topic: str, records: int) -> Outcome[Rate]:
        """Read a topic from the start, an object for each record."""

    def consume_columns(self, topic: str, records: int) -> Outcome[Rate]:
        """The same without an object for each record."""
        raise NotImplementedError

    @abstractmethod
    def send_paced(self, topic: str, records: PacedRecords) -> Outcome[None]:
        """Send records at their rate without lingering, and read them at the same time if they are
        to be received."""
