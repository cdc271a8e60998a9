"""Reads the imported entries that lack the field ``_BOOT_ID``, which no boot's stream selects.

Neither their times nor their uptimes need be in order, and their JSON may name the boot of another
entry. So each sequence that journald has not written is scanned for them by its numbers, from a
position of its own. The scan prints only the cursors, and a stream then prints the entries.
"""

from bisect import bisect_right
from collections import deque
from collections.abc import Iterable

from millstream_server.shipper.delivery.report import ShipReport
from millstream_server.shipper.journal import journalctl
from millstream_server.shipper.journal.cursors import BootPositions, Cursor
from millstream_server.shipper.journal.entries import JournalEntry
from millstream_server.shipper.journal.journalctl import JournalFile
from millstream_server.shipper.journal.streams import read_entries

_SCAN_ENTRIES = 10_000
_REMOVED = "the journal lacks some imported entries that were not yet read, as after a vacuum"


class ImportReader:
    """Returns each entry once. An entry without fields only advances the position."""

    def __init__(self, report: ShipReport, positions: BootPositions) -> None:
        self._report = report
        self._positions = positions
        self._examined: set[JournalFile] = set()
        # The number up to which each sequence is to be read. The first is being read.
        self._ends: dict[str, int] = {}
        # The numbers that the last scan has found, and that are still unread.
        self._unread: deque[int] = deque()
        self._stream: journalctl.JournalStream | None = None
        self._has_advanced = False

    @property
    def has_more(self) -> bool:
        """True if a sequence may have unread entries."""
        return bool(self._ends)

    def examine(self, files: set[JournalFile]) -> None:
        """Note the sequences whose files have changed since the last call."""
        changed = {file.sequence for file in files - self._examined}
        for sequence, numbers in _numbers(files).items():
            if sequence in changed:
                self._ends[sequence] = numbers[-1]
        self._examined = files

    def read(self) -> list[tuple[JournalEntry, int]]:
        """Return the next entries, each with its printed size. Raises CommandError, and may then be
        called again."""
        sequence, end = next(iter(self._ends.items()))
        entries = self._read_stream(sequence) if self._unread else self._scan(sequence)
        for entry, _ in entries:
            self._positions.advance(entry.cursor)
        # A sequence that keeps growing must not delay the boots forever.
        if entries and not self._unread and entries[-1][0].cursor.number >= end:
            del self._ends[sequence]
        return entries

    def close(self) -> None:
        """Stop journalctl."""
        if self._stream is not None:
            self._stream.close()
            self._stream = None

    def _scan(self, sequence: str) -> list[tuple[JournalEntry, int]]:
        latest = self._positions.latest(sequence)
        scanned = journalctl.scan(sequence, latest.number if latest else 1, _SCAN_ENTRIES)
        if latest and scanned and scanned[0].cursor.in_import() == latest:
            del scanned[0]
        elif latest and not (scanned and scanned[0].cursor.number > latest.number):
            # After a power failure, new entries may have reused any of the numbers.
            latest, scanned = None, journalctl.scan(sequence, 1, _SCAN_ENTRIES)
        if not scanned:
            del self._ends[sequence]
            return []
        self._unread += (each.cursor.number for each in scanned if not each.has_boot)
        # The streams of the boots report their own gaps.
        if self._unread and latest and scanned[0].cursor.number > latest.number + 1:
            self._report.gap(_REMOVED, is_certain=False)
        return [] if self._unread else [(JournalEntry(scanned[-1].cursor.in_import(), 0, {}), 0)]

    def _read_stream(self, sequence: str) -> list[tuple[JournalEntry, int]]:
        unread = self._unread
        if self._stream is None:
            self._stream = journalctl.stream_of_numbers(sequence, range(unread[0], unread[-1] + 1))
            self._has_advanced = False
        stream = self._stream
        if stream.has_exited:
            self.close()
            stream.check_exit()
            if not self._has_advanced:  # The entries are gone or corrupt.
                self._report.gap(_REMOVED, is_certain=False)
                unread.clear()
                del self._ends[sequence]
            return []
        entries = []
        for entry, size in read_entries(stream, self._report):
            if entry is None:
                continue
            if entry.cursor.sequence != sequence:
                self.close()  # Another file has grown, and could make journalctl skip entries.
                break
            self._has_advanced = True
            while unread and unread[0] <= entry.cursor.number:
                if unread.popleft() == entry.cursor.number:
                    entries.append((entry._replace(cursor=entry.cursor.in_import()), size))
                else:
                    self._report.gap(_REMOVED, is_certain=False)
        if not unread:
            self.close()
        return entries


def import_ends(files: Iterable[JournalFile]) -> list[Cursor]:
    """Return the position at the end of each imported sequence. Raises CommandError."""
    ends = (
        journalctl.numbered(sequence, numbers[-1]) for sequence, numbers in _numbers(files).items()
    )
    return [cursor.in_import() for cursor in ends if cursor]


def imports_before(cursor: Cursor, files: Iterable[JournalFile]) -> list[Cursor]:
    """Return the position in each sequence at which journalctl continues after a cursor. Raises
    CommandError."""
    found = (
        cursor if sequence == cursor.sequence else _last_until(cursor.time_us, sequence, numbers)
        for sequence, numbers in _numbers(files).items()
    )
    return [each.in_import() for each in found if each]


def _last_until(time_us: int, sequence: str, numbers: range) -> Cursor | None:
    def is_later(number: int) -> bool:
        found = journalctl.numbered(sequence, number)
        return found is None or found.time_us > time_us

    count = bisect_right(numbers, False, key=is_later) if is_later(numbers[-1]) else len(numbers)
    return journalctl.numbered(sequence, numbers[count - 1]) if count else None


def _numbers(files: Iterable[JournalFile]) -> dict[str, range]:
    """Return the numbers of each imported sequence."""
    numbers: dict[str, range] = {}
    for file in sorted(files, key=lambda file: file.first_number):
        if file.is_imported:
            start = numbers[file.sequence].start if file.sequence in numbers else file.first_number
            numbers[file.sequence] = range(start, file.last_number + 1)
    return numbers
