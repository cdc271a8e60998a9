"""The client roles that use transactions."""

import contextlib
import time
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from itertools import count
from random import Random
from typing import Any

from millstream import (
    Consumer,
    ConsumerRecord,
    InvalidRequestError,
    MillstreamError,
    Producer,
    TopicPartition,
)
from tests.checker.clients.notes import IDEMPOTENT, Notes
from tests.checker.clients.role import Client, partitions_of
from tests.checker.history import Outcome

_RECORDS_MAX = 8
# The longest pause between transactions, and between the two halves of one.
_PAUSE_S = 0.3
_POLL_MS = 500
_RETRY_S = 0.5
# The shares of transactions that are aborted, and whose producer is fenced before it commits.
_ABORTED = 0.2
_FENCED = 0.03


class _Session:
    """One transactional producer and its notes. The methods raise MillstreamError if the producer
    must be replaced."""

    def __init__(self, producer: Producer, notes: Notes, name: str) -> None:
        self.producer = producer
        self.notes = notes
        self.committed = False
        self._name = name
        self._numbers = count()
        self._is_committing = False

    @contextlib.contextmanager
    def transaction(
        self, reads: Mapping[TopicPartition, Sequence[ConsumerRecord]] | None = None
    ) -> Iterator[None]:
        """Run a transaction, and abort it unless the block has committed it."""
        self.producer.begin_transaction()
        self.committed = self._is_committing = False
        words = [
            f"{place.topic}/{place.partition}/{one.offset}={(one.value or b'').decode()}"
            for place, records in (reads or {}).items()
            for one in records
        ]
        self.notes.note("B", *words)
        try:
            yield
        except MillstreamError as error:
            in_doubt = self._is_committing and error.indeterminate and not error.abortable
            self._end(Outcome.INFO if in_doubt else Outcome.FAIL, error.code)
            if not error.abortable:
                raise
            self.notes.note("x", f"transaction:{error.code}")
        else:
            self._end(Outcome.OK if self.committed else Outcome.FAIL, "ABORTED")
        if not self.committed:
            self.producer.abort_transaction()

    def send(self, places: Sequence[TopicPartition]) -> None:
        """Send one new record to each of these partitions."""
        numbered = [(place, next(self._numbers)) for place in places]
        for place, number in numbered:
            self.notes.note("S", place.topic, place.partition, number)
        self.notes.flush()
        for place, number in numbered:
            self.producer.produce(
                place.topic,
                f"{self._name}:{number}",
                partition=place.partition,
                on_delivery=partial(self._delivered, number),
            )

    def commit(self) -> None:
        """Commit, and wait until the outcome is known."""
        self.notes.note("C")
        self.notes.flush()
        self._is_committing = True
        self.producer.commit_transaction()
        self.committed = True

    def _delivered(self, number: int, error: MillstreamError | None, written: Any) -> None:
        if error is None and written.offset is not None:
            self.notes.note("A", number, written.offset)

    def _end(self, outcome: Outcome, code: str) -> None:
        self.notes.note("E", outcome.value, *([] if outcome is Outcome.OK else [code]))
        self.notes.flush()


class _Transactional(Client):
    """A client whose processes all use the transactional id of the option ``id``."""

    @contextlib.contextmanager
    def _session(self) -> Iterator[_Session]:
        """Yield a new producer, which has fenced all earlier ones. Raises MillstreamError."""
        notes = self.open_notes(IDEMPOTENT)
        name = f"{self.name}.{self.incarnation}.{IDEMPOTENT}"
        producer = Producer(
            **self.connection,
            transactional_id=self.options["id"],
            transaction_timeout_ms=int(self.options["timeout"]),
            linger_ms=2,
        )
        try:
            begun_ns = time.monotonic_ns()
            producer.init_transactions()
            notes.note("I", begun_ns, self.options["id"])
            yield _Session(producer, notes, name)
        except MillstreamError as error:
            notes.note("x", f"producer:{error.code}")
            raise
        finally:
            with contextlib.suppress(MillstreamError):
                producer.close(timeout=5)
            notes.flush()


class Transactor(_Transactional):
    """Commits and aborts transactions across partitions, and sometimes fences its own producer."""

    def run(self) -> None:
        """Run until told to stop, and then until one more transaction has committed. That shows
        that the transactional id has survived all faults."""
        random = Random(self.name)
        if "page_cache" in self.options:
            self.partitions.append(partitions_of(self.options["page_cache"])[-1])
        while True:
            try:
                with self._session() as session:
                    while not (self.flags.stopping and session.committed):
                        time.sleep(random.uniform(0, _PAUSE_S))
                        self._transact(session, random)
                return
            except MillstreamError:
                time.sleep(_RETRY_S)

    def _transact(self, session: _Session, random: Random) -> None:
        places = random.choices(self.partitions, k=random.randint(2, _RECORDS_MAX))
        half, chance = len(places) // 2, random.random()
        with session.transaction():
            session.send(places[:half])
            # The first half reaches the logs. An abort or a commit races with the second half.
            time.sleep(random.uniform(0, _PAUSE_S))
            session.send(places[half:])
            if chance < _FENCED:
                session.producer.flush()
                with self._session():
                    pass
            if chance < 1 - _ABORTED:
                session.commit()


class Processor(_Transactional):
    """A group member that writes one output record for each input record, and commits its offsets
    in the same transaction."""

    def run(self) -> None:
        """Process records until told to stop."""
        random = Random(self.name)
        while not self.flags.stopping:
            try:
                with self._session() as session:
                    self._process(session, random)
            except MillstreamError:
                time.sleep(_RETRY_S)

    def _process(self, session: _Session, random: Random) -> None:
        outputs = partitions_of(self.options["output"])
        session.notes.note("g", self.options["group"])
        with Consumer(
            **self.connection,
            group_id=self.options["group"],
            enable_auto_commit=False,
            session_timeout_ms=6_000,
        ) as consumer:
            consumer.subscribe(sorted({one.topic for one in self.partitions}))
            while not self.flags.stopping:
                reads = consumer.getmany(timeout_ms=_POLL_MS)
                offsets = _offsets_after(reads, consumer)
                with session.transaction(reads):
                    session.send(random.choices(outputs, k=sum(map(len, reads.values()))))
                    session.producer.send_offsets(consumer, offsets)
                    time.sleep(random.uniform(0, _PAUSE_S))
                    if not reads or random.random() > _ABORTED:
                        session.commit()


def _offsets_after(
    reads: Mapping[TopicPartition, Sequence[ConsumerRecord]], consumer: Consumer
) -> dict[TopicPartition, int]:
    """Return the offsets after a poll, which also move past markers and aborted records."""
    offsets = {place: records[-1].offset + 1 for place, records in reads.items()}
    for place in consumer.assignment():
        with contextlib.suppress(InvalidRequestError):  # The partition was revoked meanwhile.
            if consumer.lag(place) is not None:  # Otherwise, ``position`` may wait.
                offsets[place] = consumer.position(place)
    return offsets
