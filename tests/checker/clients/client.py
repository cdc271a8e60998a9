"""A client process of the fault campaign.

    python -m tests.checker.clients.client ROLE NOTES_FOLDER NAME SERVERS [KEY=VALUE …]

Roles:

- ``writer`` produces records. Its options are ``topics``, ``rate``, ``acks``, ``patience`` (the
  delivery timeout in milliseconds) and ``schemas``, with which some records are framed Avro.
- ``reader`` reads all partitions of the topics until it is asked to stop and has caught up.
- ``final`` reads all partitions up to the end offsets at its start, and then exits.
- ``member`` consumes as a member of a group.
- ``transactor`` commits and aborts transactions. Its options are ``id``, ``timeout`` (the
  transaction timeout in milliseconds) and ``page_cache``, a topic whose last partition it
  also uses.
- ``processor`` consumes, transforms and produces in transactions. Its options are ``id``,
  ``timeout``, ``group`` and ``output``.
- ``job-writer`` sends ``rate`` jobs per second.
- ``worker`` processes them in the queue ``group``, whose locks last ``lock_s`` seconds.

All consumers use the isolation level read_committed.

SIGTERM stops a client gracefully, and SIGUSR1 makes a member leave and rejoin its group. The option
``properties`` names a file with additional client properties.
"""

import contextlib
import sys
import time
from pathlib import Path
from random import Random
from typing import Any

from millstream import (
    BufferFullError,
    Consumer,
    MillstreamError,
    Producer,
    RebalanceListener,
    TimedOutError,
    TopicPartition,
    UnavailableError,
)
from tests.checker.clients.notes import IDEMPOTENT, PLAIN, Notes
from tests.checker.clients.queue_clients import JobWriter, Worker
from tests.checker.clients.reads import read_somehow
from tests.checker.clients.role import Client
from tests.checker.clients.transactional_clients import Processor, Transactor
from tests.checker.events import SCHEMA_CHOICES, text_of, value_of

_TICK_S = 0.025
_OUTSTANDING_MAX = 2_000
_COMMIT_S = 0.5
_ENDS_S = 1.0
_LOOKUP_MS = 1_000
_FINAL_S = 300.0
# How long a reader that was told to stop may take to catch up.
_DRAIN_S = 30.0
_DRAIN_LOOKUP_MS = 5_000


class Writer(Client):
    """Sends records at a constant rate, regardless of the responses."""

    def run(self) -> None:
        """Write until told to stop, and replace the producer after a fatal error."""
        while not self.flags.stopping:
            # An outage may last longer than a new producer waits for a broker.
            with contextlib.suppress(UnavailableError, TimedOutError):
                self._run_producer()

    def _run_producer(self) -> None:
        acks = self.options["acks"]
        patience_ms = int(self.options["patience"])
        producer = Producer(
            **self.connection,
            acks=acks,
            delivery_timeout_ms=patience_ms,
            request_timeout_ms=min(30_000, patience_ms // 2),
            max_block_ms=1_000,
            linger_ms=2,
        )
        mark = IDEMPOTENT if acks == "all" else PLAIN
        notes = self.open_notes(mark)
        # Each value starts with the name of its notes file.
        prefix = f"{self.name}.{self.incarnation}.{mark}:"
        life = _Life(notes)
        random = Random(prefix)
        per_tick = max(1, round(int(self.options["rate"]) * _TICK_S))
        schema_ids = SCHEMA_CHOICES if "schemas" in self.options else (None,)
        number = 0
        due_s = time.monotonic()
        with contextlib.suppress(MillstreamError):
            while not (self.flags.stopping or life.fatal):
                producer.poll(0)
                if life.outstanding < _OUTSTANDING_MAX:
                    place = random.choice(self.partitions)
                    notes.note("s", place.topic, place.partition, number, per_tick)
                    notes.flush()
                    for _ in range(per_tick):
                        value = value_of(f"{prefix}{number}".encode(), random.choice(schema_ids))
                        life.hand_over(producer, place, value, number)
                        number += 1
                notes.flush()
                due_s = max(due_s + _TICK_S, time.monotonic() - 1)
                time.sleep(max(0.0, due_s - time.monotonic()))
            producer.flush(patience_ms / 1000 + 10)
        with contextlib.suppress(MillstreamError):
            producer.close(timeout=5)
        notes.flush()


class _Life:
    """Records the delivery results of one producer."""

    def __init__(self, notes: Notes) -> None:
        self._notes = notes
        self.outstanding = 0
        self.fatal = False

    def hand_over(
        self, producer: Producer, place: TopicPartition, value: bytes, number: int
    ) -> None:
        """Send one record."""

        def settled(error: MillstreamError | None, written: Any) -> None:
            self.outstanding -= 1
            if error is None:
                offset = -1 if written.offset is None else written.offset
                self._notes.note("a", number, offset, written.durability.name)
            else:
                self.fatal |= error.fatal
                self._notes.note("i" if error.indeterminate else "f", number, error.code)

        try:
            producer.produce(place.topic, value, partition=place.partition, on_delivery=settled)
        except (MillstreamError, BufferFullError) as error:
            # The producer never accepted the record, so it cannot have been written.
            self.fatal |= getattr(error, "fatal", False)
            self._notes.note("f", number, getattr(error, "code", type(error).__name__))
        else:
            self.outstanding += 1


class Reader(Client):
    """Reads all partitions without a group, and periodically requests their end offsets."""

    _caught_up = False
    _stopping_s: float | None = None

    def run(self) -> None:
        """Read until told to stop, and then until caught up or until ``_DRAIN_S`` has passed."""
        positions = dict.fromkeys(self.partitions, 0)
        while not self._is_over:
            notes = self.open_notes("r")
            _note_positions(notes, positions)
            try:
                self._read(notes, positions)
            except MillstreamError as error:
                notes.note("x", error.code)
                time.sleep(0.5)
            if self._is_over:
                notes.note("d")
            notes.flush()

    @property
    def _is_over(self) -> bool:
        # All faults are healed and the writers have stopped, so a reader that does not catch up in
        # time is lagging.
        if not self.flags.stopping:
            return False
        if self._stopping_s is None:
            self._stopping_s = time.monotonic()
        return self._caught_up or time.monotonic() > self._stopping_s + _DRAIN_S

    def _read(self, notes: Notes, positions: dict[TopicPartition, int]) -> None:
        consumer = Consumer(**self.connection, auto_offset_reset="none")
        with consumer:
            consumer.assign(self.partitions)
            for place, offset in positions.items():
                consumer.seek(place, offset)
            asked_s = 0.0
            while not self.flags.stopping:
                _take_records(consumer, notes, positions)
                if time.monotonic() - asked_s > _ENDS_S:
                    asked_s = time.monotonic()
                    self._note_ends(consumer, notes)
                notes.flush()
            ends = consumer.end_offsets(self.partitions, timeout_ms=_DRAIN_LOOKUP_MS)
            while not self._is_over:
                _take_records(consumer, notes, positions)
                notes.flush()
                self._caught_up = _has_reached(consumer, ends)

    def _note_ends(self, consumer: Consumer, notes: Notes) -> None:
        begun_ns = time.monotonic_ns()
        try:
            ends = consumer.end_offsets(self.partitions, timeout_ms=_LOOKUP_MS)
        except MillstreamError as error:
            notes.note("x", f"end_offsets:{error.code}")
            return
        for place, offset in ends.items():
            notes.note("e", begun_ns, place.topic, place.partition, offset)


class FinalReader(Client):
    """Reads everything once, from the beginning to the end offsets."""

    def run(self) -> None:
        """Read to the end offsets. Raises TimeoutError if they are not reached in time."""
        notes = self.open_notes("r")
        positions = dict.fromkeys(self.partitions, 0)
        _note_positions(notes, positions)
        deadline_s = time.monotonic() + _FINAL_S
        with Consumer(**self.connection, auto_offset_reset="none") as consumer:
            begun_ns = time.monotonic_ns()
            ends = consumer.end_offsets(self.partitions)
            for place, offset in ends.items():
                notes.note("e", begun_ns, place.topic, place.partition, offset)
            consumer.assign(self.partitions)
            consumer.seek_to_beginning()
            while not _has_reached(consumer, ends):
                if time.monotonic() > deadline_s:
                    raise TimeoutError(
                        f"timed out at positions {positions}; the end offsets are {ends}"
                    )
                _take_records(consumer, notes, positions)
                notes.flush()
            notes.note("d")
            notes.flush()


class Member(Client):
    """A group member that commits its positions twice per second."""

    def run(self) -> None:
        """Consume until told to stop."""
        while not self.flags.stopping:
            self.flags.rejoining = False
            notes = self.open_notes("r")
            notes.note("g", self.options["group"])
            try:
                self._belong(notes)
            except MillstreamError as error:
                notes.note("x", f"group:{error.code}")
                time.sleep(0.5)
            notes.flush()

    def _belong(self, notes: Notes) -> None:
        consumer = Consumer(
            **self.connection,
            group_id=self.options["group"],
            enable_auto_commit=False,
            session_timeout_ms=6_000,
        )
        given: dict[TopicPartition, int] = {}
        listener = _Listener(notes, consumer, given)
        with consumer:
            consumer.subscribe(sorted({one.topic for one in self.partitions}), listener=listener)
            committed_s = time.monotonic()
            while not (self.flags.stopping or self.flags.rejoining):
                _take_records(consumer, notes, given)
                notes.flush()
                if time.monotonic() - committed_s > _COMMIT_S:
                    committed_s = time.monotonic()
                    _commit(consumer, notes, given)
            _commit(consumer, notes, given)


class _Listener(RebalanceListener):
    """Notes when ownership begins and ends."""

    def __init__(self, notes: Notes, consumer: Consumer, given: dict[TopicPartition, int]) -> None:
        self._notes = notes
        self._consumer = consumer
        self._given = given

    def on_assign(self, partitions: list[TopicPartition]) -> None:
        """Note that the member owns the partitions."""
        for place in partitions:
            self._notes.note("o", place.topic, place.partition)

    def on_revoke(self, partitions: list[TopicPartition]) -> None:
        """Commit the partitions' positions, and then note that the member no longer owns them."""
        leaving = {place: self._given[place] for place in partitions if place in self._given}
        _commit(self._consumer, self._notes, leaving)
        self.on_lost(partitions)

    def on_lost(self, partitions: list[TopicPartition]) -> None:
        """Note that the member no longer owns the partitions."""
        for place in partitions:
            self._given.pop(place, None)
            self._notes.note("l", place.topic, place.partition)


def _note_positions(notes: Notes, positions: dict[TopicPartition, int]) -> None:
    notes.note("n", *(f"{one.topic}/{one.partition}={at}" for one, at in positions.items()))


def _has_reached(consumer: Consumer, ends: dict[TopicPartition, int]) -> bool:
    # The last record does not show this, because markers and aborted records may follow it.
    return all(consumer.position(place) >= end for place, end in ends.items())


def _take_records(consumer: Consumer, notes: Notes, positions: dict[TopicPartition, int]) -> None:
    for place, records in read_somehow(consumer):
        words = [f"{offset}={text_of(value).decode()}" for offset, value in records]
        notes.note("p", place.topic, place.partition, *words)
        positions[place] = records[-1][0] + 1


def _commit(consumer: Consumer, notes: Notes, given: dict[TopicPartition, int]) -> None:
    """Let the consumer commit its positions, which are at least the ``given`` offsets."""
    if not given:
        return
    notes.flush()
    positions = dict(given)
    begun_ns = time.monotonic_ns()
    try:
        consumer.commit(timeout_ms=5_000)
    except MillstreamError as error:
        notes.note("x", f"commit:{error.code}")
        return
    for place, offset in positions.items():
        notes.note("c", begun_ns, place.topic, place.partition, offset)


_ROLES: dict[
    str, type[Writer | Reader | FinalReader | Member | Transactor | Processor | JobWriter | Worker]
] = {
    "writer": Writer,
    "reader": Reader,
    "final": FinalReader,
    "member": Member,
    "transactor": Transactor,
    "processor": Processor,
    "job-writer": JobWriter,
    "worker": Worker,
}


def main(role: str, folder: str, name: str, servers: str, *options: str) -> None:
    """Run a client in the given role."""
    table = dict(option.split("=", 1) for option in options)
    _ROLES[role](Path(folder), name, servers, table).run()


if __name__ == "__main__":
    main(*sys.argv[1:])
