"""Writes secrets among other lines, erases them, and knows which lines must remain."""

import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from math import inf
from random import Random

from millstream import Admin, MillstreamError, NewTopic, Producer
from tests.checker.events import SCHEMA_CHOICES, value_of
from tests.checker.restores import Records
from tools.campaigns.faults.backups.commands import Commands
from tools.campaigns.faults.events import Events
from tools.campaigns.faults.world import REPLICAS, World

# Every secret begins with this text.
SECRET = "hunter2zqxj"
SEALED, TIERED = "leaks.sealed", "leaks.tiered"
TOPICS = {
    "leaks.plain": {},
    SEALED: {"seal.enable": "true"},
    TIERED: {"seal.enable": "true"},
}
_ONLY_ARCHIVED = {"remote.storage.enable": "true", "local.retention.ms": "0"}
_LINES = 60


@dataclass
class Leak:
    """One secret and the lines that were sent with it. Times are monotonic."""

    secret: str
    # The schema of its lines, or None if they are plain text.
    schema_id: int | None = None
    # The acknowledged lines, by topic and offset.
    lines: dict[tuple[str, int], str] = field(default_factory=dict)
    # The lines that may still be written.
    in_doubt: set[str] = field(default_factory=set)
    written_s: float = inf
    # When the cluster had accepted the erasure.
    erased_s: float = inf

    @property
    def query(self) -> str:
        """The query of its erasure, which must decode the lines that have a schema."""
        return self.secret if self.schema_id is None else f"text=*{self.secret}"


class Leaks:
    """A secret is erased only once, so that no later erasure hides the mistake of an earlier."""

    def __init__(self, world: World, commands: Commands, events: Events, random: Random) -> None:
        self._events = events
        self._world = world
        self._commands = commands
        self._random = random
        self.all: list[Leak] = []

    def create_topics(self) -> None:
        """Create a topic for each kind of storage."""
        with Admin(bootstrap_servers=self._commands.servers) as admin:
            admin.create_topics([NewTopic(name, 1, REPLICAS, TOPICS[name]) for name in TOPICS])
            self._world.ids[SEALED] = admin.describe_topics([SEALED])[0].topic_id
            if self._world.archive:
                admin.alter_configs({TIERED: _ONLY_ARCHIVED})
                self._world.ids[TIERED] = admin.describe_topics([TIERED])[0].topic_id

    def write(self) -> None:
        """Send a new secret to all topics."""
        number, random = len(self.all), self._random
        schema_id = SCHEMA_CHOICES[number % len(SCHEMA_CHOICES)]
        self.all.append(leak := Leak(f"{SECRET}{number:05}", schema_id))
        codec, sent = random.choice(("none", "gzip", "zstd")), []
        try:
            with Producer(
                bootstrap_servers=self._commands.servers, compression_type=codec
            ) as producer:
                for index in range(_LINES):
                    user = leak.secret if random.random() < 0.3 else "ann"
                    topic, line = random.choice(list(TOPICS)), f"login {number}.{index} of {user}"
                    leak.in_doubt.add(line)
                    value = value_of(line.encode(), schema_id)
                    sent.append((topic, line, producer.send(topic, value)))
                for topic, line, receipt in sent:
                    if (offset := receipt.result().offset) is not None:
                        leak.lines[topic, offset] = line
                        leak.in_doubt.remove(line)
        except MillstreamError as error:
            self._world.counts[f"leaks-failed-{error.code}"] += 1
        leak.written_s = time.monotonic()

    def erase_one(self, kill_if: Callable[[], bool]) -> None:
        """Try to begin the erasure of a secret, which may be new or archived by now."""
        pending = (leak for leak in self.all if leak.erased_s == inf and not leak.in_doubt)
        if leaks := [leak for leak in pending if self._events.can_read(leak.schema_id)]:
            self._erase([self._random.choice(leaks)], kill_if)

    def erase_rest(self) -> bool:
        """Try to begin the erasure of all remaining secrets, and return whether it has begun."""
        leaks = [leak for leak in self.all if leak.erased_s == inf]
        are_readable = all(self._events.can_read(leak.schema_id) for leak in leaks)
        return not leaks or (are_readable and self._erase(leaks, bool))

    def _erase(self, leaks: list[Leak], kill_if: Callable[[], bool]) -> bool:
        query = " OR ".join(leak.query for leak in leaks)
        words = ("erase", "leaks.*", query, "--yes", "--wait", "0s")
        output = self._commands.run(*words, kill_if=kill_if).output
        # Nothing matches if a command has begun the erasure without receiving the response.
        has_begun = "has begun" in output or "no record matches" in output
        self._world.counts["erasures-begun" if has_begun else "erasures-failed"] += 1
        for leak in leaks if has_begun else ():
            leak.erased_s = time.monotonic()
        return has_begun


def leak_anomalies(leaks: list[Leak], records: Records, cut_s: float) -> Iterator[tuple[str, str]]:
    """Compare the records of a cluster with the writes and erasures before a time."""
    found = {(topic, at): line for topic in TOPICS for at, line in records[topic, 0].items()}
    for leak in leaks:
        for place, line in leak.lines.items():
            is_secret = leak.secret in line
            if found.get(place) == line:
                del found[place]
                if is_secret and leak.erased_s < cut_s:
                    yield "not-erased", f"{line!r} at {place}"
            elif leak.written_s < cut_s and not is_secret:
                yield "erased-too-much", f"{line!r} at {place}"
    for place, line in found.items():
        if not any(line in leak.in_doubt for leak in leaks):
            yield "unexpected-line", f"{line!r} at {place}"
