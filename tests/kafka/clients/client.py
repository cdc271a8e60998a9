"""What the features ask of a client. Settings have the dotted names that Kafka gives them."""

from abc import ABC, abstractmethod
from typing import ClassVar, NamedTuple

TIMEOUT_S = 60


class Record(NamedTuple):
    key: bytes | None
    value: bytes | None
    headers: tuple = ()
    timestamp_ms: int | None = None
    offset: int | None = None


class Client(ABC):
    """Those that do not lack them also have the methods that the tests of administration call.

    ``tls`` has the files of a client, as ``Authority.client`` names them.
    """

    name: ClassVar[str]
    # The features that the client has no means for, whatever the server.
    lacks: ClassVar[tuple[str, ...]] = ()
    # Whether its caller can choose the time of a record.
    sets_time = True
    # What it raises when it is refused.
    error: ClassVar[type[Exception]]

    def __init__(self, bootstrap, folder, tls=None):
        self.bootstrap = bootstrap
        self.folder = folder
        self.tls = tls or {}

    @abstractmethod
    def produce(self, topic, records, settings):
        """Write to the first partition of a topic."""

    @abstractmethod
    def consume(self, topic, count, isolation="read_uncommitted"):
        """The first records of that partition."""

    @abstractmethod
    def offset_at(self, topic, timestamp_ms):
        """The first offset with this time or a later one."""

    @abstractmethod
    def member(self, topic, group, protocol="classic", instance=None):
        """A ``Member``; the protocol is "classic", "cooperative" or "consumer"."""

    def auto_committing_member(self, topic, group):
        """A ``Member`` that leaves its commits to the client, with ``enable.auto.commit``."""
        return self.member(topic, group)

    @abstractmethod
    def transaction(self, topic, values):
        """Write to a topic in one transaction, whose transactional id is the topic's name.

        Libraries take three more arguments. ``commit=False`` aborts. ``group`` commits the offset 7
        of the topic's first partition for that group. ``meanwhile`` is called before the end.
        """
