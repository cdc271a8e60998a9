"""Records what clients did and saw in a schedule with transactions. ``verdict`` checks it.

Every record of a transaction has a key and a unique name. The other records have no key, and the
usual history checks them.
"""

from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from math import inf
from typing import NamedTuple

from tests.simulation.world.backups.secrets import is_secret
from tests.simulation.world.group_history import Place
from tests.simulation.world.schemas.values import name_of


@dataclass(eq=False)
class Incarnation:
    """A producer, from its first request until another one takes over its transactional id."""

    transactional_id: str
    started_s: float
    # When it received its first epoch.
    ready_s: float = inf
    # True if it uses Kafka's protocol, in which consecutive transactions have the same epoch.
    keeps_epoch: bool = False


@dataclass(eq=False)
class Transaction:
    """One transaction, as its producer knows it."""

    name: str
    producer: Incarnation
    writes: list["Write"] = field(default_factory=list)
    # The input offsets that it has processed. It commits the offsets after them.
    inputs: list[tuple[Place, int]] = field(default_factory=list)
    # When the commit was first requested.
    commit_requested_s: float = inf
    # True or False after a definite answer to the commit.
    answer: bool | None = None
    # When a client first learned that it was committed, from the answer or by reading a record.
    known_s: float = inf
    # The program's mistake because of which the SDK must not commit it, or empty.
    mistake: str = ""


@dataclass(eq=False)
class Write:
    """A record of a transaction."""

    transaction: Transaction
    place: Place
    name: str
    key: bytes
    acknowledged_at: int | None = None
    # The offset at which each reader has read it.
    reads: list[tuple[str, int]] = field(default_factory=list)


class Lookup(NamedTuple):
    """An offset that a broker or a coordinator returned between two times."""

    place: Place
    offset: int
    asked_s: float
    answered_s: float
    require_stable: bool = False


class Ledger:
    """The history of all transactions of a schedule."""

    def __init__(self, now_s: Callable[[], float]) -> None:
        self.now_s = now_s
        self.producers: list[Incarnation] = []
        self.transactions: list[Transaction] = []
        self.writes: dict[str, Write] = {}
        # By partition: its read_committed readers, and the offsets of all records that they read.
        self.readers: dict[Place, list[str]] = defaultdict(list)
        self.visible: dict[Place, set[int]] = defaultdict(set)
        # Offsets below which read_committed lookups have reported everything as decided.
        self.stable_offsets: list[Lookup] = []
        # The committed offsets of the processors' group.
        self.group_offsets: list[Lookup] = []

    def new_producer(self, transactional_id: str, *, keeps_epoch: bool = False) -> Incarnation:
        """A producer is about to take over a transactional id."""
        self.producers.append(Incarnation(transactional_id, self.now_s(), keeps_epoch=keeps_epoch))
        return self.producers[-1]

    def begin(self, producer: Incarnation) -> Transaction:
        """A producer begins a transaction."""
        name = f"{producer.transactional_id}/{len(self.transactions) + 1}"
        self.transactions.append(Transaction(name, producer))
        return self.transactions[-1]

    def write(self, transaction: Transaction, place: Place, key: bytes | None = None) -> Write:
        """A record is about to be sent. Without ``key``, it gets a key that no other record has."""
        name = f"{transaction.name}.{len(transaction.writes) + 1}"
        write = self.writes[name] = Write(transaction, place, name, key or name.encode())
        transaction.writes.append(write)
        return write

    def acknowledged(self, write: Write, offset: int | None) -> None:
        """A broker has acknowledged a record."""
        write.acknowledged_at = offset

    def commit_requested(self, transaction: Transaction) -> None:
        """The producer is about to commit."""
        transaction.commit_requested_s = min(transaction.commit_requested_s, self.now_s())

    def answered(self, transaction: Transaction, *, committed: bool) -> None:
        """The producer has received a definite answer to its commit."""
        transaction.answer = committed
        if committed:
            transaction.known_s = min(transaction.known_s, self.now_s())

    def read(self, reader: str, place: Place, offset: int, value: bytes) -> None:
        """A read_committed consumer has received a record, with or without a transaction."""
        if is_secret(value):
            return
        self.visible[place].add(offset)
        write = self.writes.get(name_of(value))
        if write is not None:
            write.reads.append((reader, offset))
            write.transaction.known_s = min(write.transaction.known_s, self.now_s())
