"""What all files of one run share."""

import os
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Protocol

from millstream_server.cli.ship.files.content import FileId
from millstream_server.cli.ship.files.positions import Mark, Position, mark_after
from millstream_server.cli.ship.files.report import Report
from millstream_server.cli.ship.options import ShipOptions
from millstream_server.logs.entries.containers import Headers
from millstream_server.logs.entries.reader import Entry


class Sink(Protocol):
    """Delivers entries."""

    #: The limit for a record's key, value and headers together.
    record_bytes_max: int

    def send(
        self, key: bytes, headers: Headers, entries: Sequence[Entry], done: Callable[[], None]
    ) -> None:
        """Call ``done`` once these entries and all earlier ones of the key are acknowledged."""


class KnownContent:
    """Finds the positions of earlier runs by content, for files that were moved in between."""

    def __init__(self) -> None:
        self._by_head: dict[Mark, list[Position]] = defaultdict(list)
        self._head_sizes: set[int] = set()

    def add(self, positions: Iterable[Position]) -> None:
        """Remember positions."""
        for position in positions:
            self._by_head[position.head].append(position)
            self._head_sizes.add(position.head.offset)

    def moved(self, head: bytes) -> Iterator[Position]:
        """Yield the positions of files that began like ``head`` and have left their path."""
        for size in self._head_sizes:
            for position in self._by_head.get(mark_after(head[:size], size), ()):
                with suppress(OSError):
                    if os.stat(position.path).st_ino == position.version.inode:
                        continue
                yield position


@dataclass
class Context:
    """The settings and the shared state of one run."""

    options: ShipOptions
    # Absolute.
    patterns: Collection[str]
    follow: bool
    again: bool
    sink: Sink
    report: Report
    # How many more files may stay open. An open file can be finished after its deletion.
    spare_descriptors: int
    # The files that have a position, so that a second name does not send them again.
    claimed: set[FileId] = field(default_factory=set)
    known: KnownContent = field(default_factory=KnownContent)
    # The live paths of the logs whose state must be stored.
    changed: set[str] = field(default_factory=set)
