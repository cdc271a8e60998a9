"""The notes in which each client process logs its operations, and how they become one history.

Every line begins with a letter and the monotonic time in nanoseconds. All processes on a machine
share that clock, so the notes of all clients merge into one real-time order. A line is written
before a send begins and another after its response arrives, so the history never implies an order
that did not really hold::

    s TIME TOPIC PARTITION FIRST COUNT   sends its records numbered FIRST … FIRST+COUNT-1
    a TIME NUMBER OFFSET DURABILITY      the record was acknowledged (offset -1: not reported)
    f TIME NUMBER CODE                   the send failed definitely
    i TIME NUMBER CODE                   the outcome of the send is indeterminate
    p TIME TOPIC PARTITION OFFSET=VALUE… received records
    o TIME TOPIC PARTITION               now owns the partition
    l TIME TOPIC PARTITION               no longer owns the partition
    n TIME TOPIC/PARTITION=OFFSET…       starts reading these partitions at these offsets
    g TIME GROUP                         is a member of the group
    d TIME                               exits gracefully, after enough time to read everything
    c TIME BEGUN TOPIC PARTITION OFFSET  committed an offset (BEGUN: when the call began)
    e TIME BEGUN TOPIC PARTITION OFFSET  received an end offset
    x TIME CODE                          a call other than a send failed

Capital letters describe transactions. A client has one transaction at a time::

    I TIME BEGUN ID                      initialized its transactional id
    B TIME TOPIC/PARTITION/OFFSET=VALUE… began a transaction, which has consumed these records
    S TIME TOPIC PARTITION NUMBER        sends a record in the transaction
    A TIME NUMBER OFFSET                 the record was acknowledged
    C TIME                               is about to commit
    E TIME OUTCOME [CODE]                the transaction has ended: ok, fail or info (indeterminate)
    H TIME TOPIC PARTITION STABLE HIGH   the final last stable offset and high watermark
    O TIME TOPIC PARTITION GROUP OFFSET  the final offset of a group that commits in transactions
"""

import os
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from tests.checker.history import History, Outcome, Read, Send, Transaction
from tests.checker.history import Key as CheckedKey

Key = tuple[str, int]

# Markers in client names. Only idempotent producers guarantee that there are no duplicates.
IDEMPOTENT = "i"
PLAIN = "p"


class Notes:
    """The notes file of one client. Flushed lines survive a kill -9 of the client."""

    def __init__(self, path: Path) -> None:
        self._file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND)
        self._lines: list[str] = []

    def note(self, letter: str, *words: object) -> None:
        """Add a line with the current time."""
        self.note_at(letter, time.monotonic_ns(), *words)

    def note_at(self, letter: str, at_ns: int, *words: object) -> None:
        """Add a line with an earlier time."""
        self._lines.append(" ".join((letter, str(at_ns), *map(str, words))) + "\n")

    def flush(self) -> None:
        """Write all buffered lines to the file."""
        if self._lines:
            data, self._lines = "".join(self._lines).encode(), []
            os.write(self._file, data)


@dataclass
class Reading:
    """The merged history of all clients, and the errors that are not part of it."""

    history: History = field(default_factory=History)
    # The errors of calls other than sends.
    errors: Counter[str] = field(default_factory=Counter)


def client_of(path: Path) -> str:
    """Return the name of the client incarnation that wrote a notes file, such as
    ``writer-1.3.i``."""
    return path.name.removesuffix(".notes")


def read_notes(paths: Iterable[Path], cuts: Mapping[str, float] | None = None) -> Reading:
    """Merge the notes of all clients. ``cuts`` maps a topic to the monotonic time, in seconds, from
    which its events are ignored."""
    events = sorted(_events(paths), key=lambda event: event[0])
    reading = Reading()
    merging = _Merging(reading, cuts or {})
    for at_ns, letter, client, words in events:
        merging.take(at_ns, letter, client, words)
    merging.close()
    return reading


def _events(paths: Iterable[Path]) -> Iterator[tuple[int, str, str, Any]]:
    for path in sorted(paths):
        client = client_of(path)
        with open(path, encoding="ascii") as lines:
            for line in lines:
                if not line.endswith("\n"):  # The process was killed in the middle of this line.
                    continue
                letter, at_ns, *words = line.split()
                if letter in ("c", "e", "I"):
                    begun = _Begun()
                    yield int(words[0]), "begin", client, begun
                    yield int(at_ns), letter, client, (begun, words[1:])
                else:
                    yield int(at_ns), letter, client, words


@dataclass(slots=True)
class _Begun:
    line: int = 0


class _Transactions:
    """Puts the events of transactions into a history."""

    def __init__(self, history: History, is_cut: Callable[[str, float], bool]) -> None:
        self._history = history
        self._is_cut = is_cut
        self._open: dict[str, Transaction] = {}
        self._sends: dict[tuple[str, str], Send] = {}
        self._last_s = 0.0

    def take(self, at_s: float, letter: str, client: str, words: Any) -> None:
        """Add one event to the history."""
        history, self._last_s = self._history, at_s
        if letter == "I":
            begun, (transactional_id,) = words
            history.initialize(client, transactional_id, begun.line)
        elif letter == "B":
            self._open[client] = history.begin_transaction(client, at_s, _reads(words))
        elif letter == "S":
            topic, partition, number = words
            if not self._is_cut(topic, at_s):
                self._sends[client, number] = history.send_in(
                    self._open[client], (topic, int(partition)), f"{client}:{number}", at_s
                )
        elif letter == "A":
            if (send := self._sends.pop((client, words[0]), None)) is not None:
                send.offset = int(words[1])
        elif letter == "C":
            history.begin_commit(self._open[client])
        elif letter == "E":
            history.end_transaction(self._open.pop(client), Outcome(words[0]), at_s, *words[1:])
        elif letter == "H":
            history.final_ends[words[0], int(words[1])] = int(words[2]), int(words[3])
        else:
            history.final_offsets[words[2], (words[0], int(words[1]))] = int(words[3])

    def close(self) -> None:
        """Fail the transactions of clients that were killed before they began to commit."""
        for one in self._open.values():
            if one.commit_line is None:
                self._history.end_transaction(one, Outcome.FAIL, self._last_s, "KILLED")


def _reads(words: list[str]) -> dict[CheckedKey, list[Read]]:
    reads: dict[CheckedKey, list[Read]] = {}
    for word in words:
        place, value = word.split("=", 1)
        topic, partition, offset = place.split("/")
        reads.setdefault((topic, int(partition)), []).append((int(offset), value))
    return reads


class _Merging:
    """Puts events, in the order of their times, into a history."""

    def __init__(self, reading: Reading, cuts: Mapping[str, float]) -> None:
        self._reading = reading
        self._cuts = cuts
        self._history = reading.history
        self._open: dict[tuple[str, str], Send] = {}
        # By client and partition: the history lines at which the client's ownership began, and at
        # which it last received records.
        self._owned: dict[tuple[str, Key], list[int]] = {}
        self._transactions = _Transactions(reading.history, self._is_cut)

    def take(self, at_ns: int, letter: str, client: str, words: Any) -> None:
        """Add one event to the history."""
        at_s = at_ns / 1e9
        if letter.isupper():
            self._transactions.take(at_s, letter, client, words)
        elif letter == "s":
            self._send(at_s, client, words)
        elif letter in ("a", "f", "i"):
            self._settle(at_s, letter, client, words)
        elif letter == "p":
            self._poll(at_s, client, words)
        elif letter == "begin":
            words.line = self._history.next_line()
        elif letter in ("c", "e"):
            self._position(at_s, letter, client, words)
        elif letter == "n":
            self._assigned(at_s, client, words)
        elif letter == "g":
            self._history.join(client, words[0])
        elif letter == "d":
            self._history.drain(client, at_s)
        elif letter in ("o", "l"):
            self._owner(letter, client, (words[0], int(words[1])))
        else:
            self._reading.errors[words[0]] += 1

    def close(self) -> None:
        """End each remaining ownership at the last records that the owner received."""
        self._transactions.close()
        for (client, key), (begin, last) in self._owned.items():
            if last:
                self._history.owns(client, key, begin, last)

    def _is_cut(self, topic: str, at_s: float) -> bool:
        return at_s >= self._cuts.get(topic, at_s + 1)

    def _send(self, at_s: float, client: str, words: list[str]) -> None:
        topic, partition, first, count = words
        if self._is_cut(topic, at_s):
            return
        idempotent = client.endswith(IDEMPOTENT)
        for number in range(int(first), int(first) + int(count)):
            self._open[client, str(number)] = self._history.invoke_send(
                client, (topic, int(partition)), f"{client}:{number}", at_s, idempotent, first
            )

    def _settle(self, at_s: float, letter: str, client: str, words: list[str]) -> None:
        send = self._open.pop((client, words[0]), None)
        if send is None or self._is_cut(send.key[0], at_s):  # type: ignore[index]
            return
        if letter == "a":
            offset = int(words[1])
            self._history.acknowledge(send, None if offset < 0 else offset, words[2], at_s)
        elif letter == "f":
            self._history.fail(send, words[1], at_s)
        else:
            self._history.unknown(send, words[1], at_s)

    def _poll(self, at_s: float, client: str, words: list[str]) -> None:
        key = (words[0], int(words[1]))
        if self._is_cut(words[0], at_s):
            return
        pairs = [word.split("=", 1) for word in words[2:]]
        reads = [(int(offset), value) for offset, value in pairs]
        self._history.poll(client, {key: reads}, at_s)
        if (client, key) in self._owned:
            self._owned[client, key][1] = self._history.next_line()

    def _assigned(self, at_s: float, client: str, words: list[str]) -> None:
        positions: dict[CheckedKey, int] = {}
        for word in words:
            place, _, offset = word.rpartition("=")
            topic, _, number = place.rpartition("/")
            if not self._is_cut(topic, at_s):
                positions[topic, int(number)] = int(offset)
        self._history.assign(client, tuple(positions), positions=positions)

    def _position(
        self, at_s: float, letter: str, client: str, words: tuple[_Begun, list[str]]
    ) -> None:
        begun, (topic, partition, offset) = words
        if self._is_cut(topic, at_s):
            return
        key = (topic, int(partition))
        if letter == "e":
            self._history.saw_end(client, key, int(offset), begun.line)
            return
        self._history.saw_commit(client, key, int(offset), begun.line)

    def _owner(self, letter: str, client: str, key: Key) -> None:
        if letter == "o":
            self._owned[client, key] = [self._history.next_line(), 0]
            mine = [other for owner, other in self._owned if owner == client]
            self._history.assign(client, mine, subscribed=True)
            return
        begin, last = self._owned.pop((client, key), (0, 0))
        if last:
            self._history.owns(client, key, begin, last)
