"""Selects the boots that have unread entries.

journalctl orders the entries of one boot by their numbers and the uptime. Between boots it often
has only the clock, and after a cursor it skips every entry with an earlier time. So one cursor
would lose the start of a boot whose clock is slow, all boots after one whose clock was ahead, and
the late entries of another machine. Each boot is therefore read alone, from its own cursor.
"""

from millstream_server.shipper.journal import journalctl
from millstream_server.shipper.journal.cursors import NO_BOOT, BootPositions, Cursor, in_boot_order
from millstream_server.shipper.journal.imports import import_ends, imports_before
from millstream_server.shipper.journal.journalctl import JournalFile


class BootFinder:
    """Looks at the headers of the journal's files, so that it rarely has to look up every boot."""

    def __init__(self, positions: BootPositions) -> None:
        self._positions = positions
        self._examined: set[JournalFile] = set()
        self._needs_all_boots = True

    def unread_boots(self, files: set[JournalFile], current: str) -> list[str]:
        """Return the boots other than ``current`` that have gained unread entries since the last
        call, oldest first. Raises CommandError."""
        boots = {file.last_boot for file in files - self._examined}
        # A header names only the last boot in its file, and a new boot may hide others.
        if self._needs_all_boots or not all(map(self._positions.latest, boots - {current})):
            boots |= journalctl.boots()
        lasts = filter(None, map(journalctl.last_cursor, sorted(boots - {current})))
        unread = in_boot_order(filter(self._is_unread, lasts))
        self._examined = files
        self._needs_all_boots = False
        return unread

    def add(self, cursor: Cursor) -> None:
        """Note the next entry, before the positions advance to it. If several machines share a
        file, the numbers that one boot skips belong to the others."""
        latest = self._positions.latest(cursor.boot)
        if latest and self._positions.missing_between(latest, cursor):
            self._needs_all_boots = True

    def _is_unread(self, last: Cursor) -> bool:
        latest = self._positions.latest(last.boot)
        if latest is None:
            return True
        return last.uptime_us >= latest.uptime_us and not last.is_same_entry(latest)


def end_positions() -> list[Cursor]:
    """Return the positions that skip all present entries, the newest last. Raises CommandError."""
    files = journalctl.files()
    ends = filter(None, (_end_in(files, boot) for boot in sorted(journalctl.boots())))
    by_boot = {cursor.boot: cursor for cursor in ends}
    return [*import_ends(files), *(by_boot[boot] for boot in in_boot_order(by_boot.values()))]


def _end_in(files: set[JournalFile], boot: str) -> Cursor | None:
    """Return the last entry of a boot, apart from those that were added to the files since."""
    last = journalctl.last_cursor(boot)
    if last is None or any(file.holds(last) for file in files):
        return last
    own = (file for file in files if file.last_boot == boot)
    ends = filter(None, (journalctl.numbered(file.sequence, file.last_number) for file in own))
    return max(ends, key=lambda cursor: (cursor.uptime_us, cursor.number), default=None)


def converted_positions(cursor: Cursor) -> list[Cursor]:
    """Return the positions for the single cursor of version 0.6.0, with its own at the end. They
    skip what journalctl puts before that cursor. Raises CommandError."""
    imports = imports_before(cursor, journalctl.files())
    scanned = journalctl.scan(cursor.sequence, cursor.number, 1)
    last = journalctl.last_cursor(cursor.boot)
    if (cursor, False) in scanned or (cursor.boot == NO_BOOT and last is None):
        return [*imports, *_before(cursor, journalctl.boots()), cursor.in_import()]
    if last is None:
        # A vacuum removes the oldest boots first, so all that remain are later.
        return [*imports, cursor]
    # After a power failure, the next boot reuses the numbers of the entries that were lost.
    end = last if last.uptime_us < cursor.uptime_us else cursor
    return [*imports, *_before(end, journalctl.boots() - {cursor.boot}), cursor]


def _before(cursor: Cursor, boots: set[str]) -> list[Cursor]:
    return [found for boot in sorted(boots) if (found := journalctl.cursor_before(cursor, boot))]
