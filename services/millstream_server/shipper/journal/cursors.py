"""Parses journalctl's cursors, and keeps the position in each boot. No I/O."""

import re
from collections.abc import Iterable, Mapping
from typing import NamedTuple

_CURSOR = re.compile("s=(H);i=(H);b=(H);m=(H);t=(H);x=(H)".replace("H", "[0-9a-f]+"))
_SEQUENCES_MAX = 64
# journalctl ignores this part of a cursor.
_IMPORT_MARK = ";z=import"
#: The boot in the cursor of an entry for which no boot is known.
NO_BOOT = "0" * 32


class Cursor(NamedTuple):
    """The name of one entry."""

    text: str
    # journald numbers the entries of the system's file and of the users' files with one counter,
    # but may give each file another sequence. Both change when it moves an entry from /run to /var.
    sequence: str
    number: int
    boot: str
    uptime_us: int
    time_us: int
    digest: str

    def is_same_entry(self, other: "Cursor | None") -> bool:
        """Return True if two cursors name the same entry, possibly in different journal files."""
        return other is not None and self._identity == other._identity

    def in_import(self) -> "Cursor":
        """Return the position of this entry in the scan for entries without ``_BOOT_ID``. Such
        positions are kept like those of a boot that is named after the sequence."""
        return parse_cursor(self.text + _IMPORT_MARK)

    @property
    def is_in_import(self) -> bool:
        """True for a result of ``in_import``."""
        return self.text.endswith(_IMPORT_MARK)

    @property
    def _identity(self) -> tuple[str, int, int, str]:
        return self.boot, self.uptime_us, self.time_us, self.digest


def parse_cursor(text: str) -> Cursor:
    """Return the parts of a cursor. Raises ValueError."""
    found = _CURSOR.match(text)
    if found is None:
        raise ValueError(f"{text!r} is not a cursor")
    sequence, number, boot, uptime, time, digest = found.groups()
    if text.endswith(_IMPORT_MARK):
        boot = sequence
    return Cursor(text, sequence, int(number, 16), boot, int(uptime, 16), int(time, 16), digest)


class BootPositions:
    """For each boot, the last entry of each sequence."""

    def __init__(self, cursors: Iterable[Cursor] = ()) -> None:
        # The latest entry of a boot comes last.
        self._boots: dict[str, dict[str, Cursor]] = {}
        for cursor in cursors:
            self.advance(cursor)

    def advance(self, cursor: Cursor) -> None:
        """Make an entry the latest of its boot."""
        sequences = self._boots.setdefault(cursor.boot, {})
        sequences.pop(cursor.sequence, None)
        sequences[cursor.sequence] = cursor
        if len(sequences) > _SEQUENCES_MAX:
            del sequences[next(iter(sequences))]

    def latest(self, boot: str) -> Cursor | None:
        """Return the entry after which a boot continues, or None if none of it was read."""
        return next(reversed(self._boots.get(boot, {}).values()), None)

    def by_sequence(self, boot: str) -> Mapping[str, Cursor]:
        """Return the last entry of each sequence in a boot, with the latest at the end."""
        return self._boots.get(boot, {})

    def missing_between(self, previous: Cursor, cursor: Cursor) -> range:
        """Return the numbers of the entries that were written between the latest entry and the one
        that is read next. It is empty if there are none, or if the numbers cannot show them."""
        sequences = self.by_sequence(previous.boot)
        numbers = [last.number for last in sequences.values()]
        if cursor.boot != previous.boot:
            # A new sequence may belong to another machine, and begin with any number.
            is_continued = cursor.sequence in sequences
            return range(max(numbers) + 1, cursor.number) if is_continued else range(0)
        # After a restart of journald, each file continues with its own numbers.
        if cursor.number - 1 in numbers:
            return range(0)
        return range(previous.number + 1, cursor.number)


def in_boot_order(last_entries: Iterable[Cursor]) -> list[str]:
    """Return the boots of some entries, oldest first. Within a sequence, the clock is ignored."""
    by_time = sorted(last_entries, key=lambda cursor: cursor.time_us)
    sequences = list(dict.fromkeys(cursor.sequence for cursor in by_time))
    by_time.sort(key=lambda cursor: (sequences.index(cursor.sequence), cursor.number))
    return [cursor.boot for cursor in by_time]
