"""Reads the boots of the journal one after another, each from its own cursor.

Only the last boot is followed. Every few seconds, the reader looks for new entries of other boots,
such as those of another machine, and for imported entries without a boot.
"""

from collections import deque

from millstream_server.shipper.delivery.report import ShipReport
from millstream_server.shipper.journal import journalctl
from millstream_server.shipper.journal.boots import BootFinder
from millstream_server.shipper.journal.cursors import BootPositions, Cursor
from millstream_server.shipper.journal.entries import JournalEntry
from millstream_server.shipper.journal.gaps import GapDetector
from millstream_server.shipper.journal.imports import ImportReader
from millstream_server.shipper.journal.streams import read_entries

_BOOT_CHECK_S = 5.0
# Each lookup starts a process.
_JUMP_CHECK_S = 1.0


class JournalReader:
    """Returns each entry once, even if journalctl has to be restarted."""

    def __init__(self, report: ShipReport, cursors: list[Cursor], *, follow: bool) -> None:
        """Continue after some cursors, first in the boot of the last one. Raises CommandError."""
        #: True if ``read`` has not reached the end of the journal.
        self.has_more = True
        self._report = report
        self._follow = follow
        self._positions = BootPositions(cursors)
        self._finder = BootFinder(self._positions)
        self._imports = ImportReader(report, self._positions)
        self._gaps = GapDetector(report, self._positions, set() if cursors else journalctl.files())
        # The first boot is being read.
        self._boots = deque([each.boot for each in cursors if not each.is_in_import][-1:])
        self._stream: journalctl.JournalStream | None = None
        # The stream begins with this entry, which was already read.
        self._resumed: Cursor | None = None
        self._boots_checked_s: float | None = None
        self._jumps_checked_s = 0.0

    def read(self, now_s: float) -> list[tuple[JournalEntry, int]]:
        """Return the next entries, each with its printed size. Raises CommandError, and may then be
        called again."""
        self._end_exited_stream()
        self._find_boots(now_s)
        if self._gaps.needs_check and abs(now_s - self._jumps_checked_s) >= _JUMP_CHECK_S:
            self._jumps_checked_s = now_s
            self._gaps.check()
        stream = self._stream or self._open()
        # A followed boot has no end, so the imports precede it.
        if self._imports.has_more and (stream is None or stream.follows):
            self.has_more = True
            return self._imports.read()
        if stream is None:
            self.has_more = False
            return []
        lines = list(read_entries(stream, self._report, wait=self.has_more))
        self.has_more = bool(lines) or stream.is_inside_entry or not stream.follows
        return [(new, size) for entry, size in lines if (new := self._accept(entry))]

    def close(self) -> None:
        """Stop journalctl, and report the remaining gaps."""
        self._imports.close()
        self._stop_stream()
        if self._gaps.needs_check:
            self._gaps.check()

    def _stop_stream(self) -> None:
        if self._stream is not None:
            self._stream.close()
            self._stream = None

    def _end_exited_stream(self) -> None:
        stream = self._stream
        if stream is None or not stream.has_exited:
            return
        self._stop_stream()
        stream.check_exit()
        self._boots.popleft()

    def _find_boots(self, now_s: float) -> None:
        if self._boots_checked_s is not None:
            is_due = self._follow and abs(now_s - self._boots_checked_s) >= _BOOT_CHECK_S
            if not is_due or len(self._boots) > 1:
                return
        files = journalctl.files()
        self._imports.examine(files)
        unread = self._finder.unread_boots(files, self._boots[0] if self._boots else "")
        self._boots_checked_s = now_s
        if unread:
            self._stop_stream()  # The followed boot is now read only to its end.
            self._boots += unread

    def _open(self) -> journalctl.JournalStream | None:
        while self._boots:
            boot = self._boots[0]
            self._resumed = self._positions.latest(boot)
            if self._resumed is None or self._gaps.resume(self._resumed):
                follow = self._follow and len(self._boots) == 1
                self._stream = journalctl.stream_of_boot(boot, self._resumed, follow=follow)
                break
            self._boots.popleft()
        return self._stream

    def _accept(self, entry: JournalEntry | None) -> JournalEntry | None:
        """Advance to an entry, and return it unless its line was corrupt or it was already read."""
        if entry is None:
            self._gaps.skip_entry()
            return None
        self._finder.add(entry.cursor)
        self._gaps.add(entry.cursor)
        self._positions.advance(entry.cursor)
        resumed, self._resumed = self._resumed, None
        return None if entry.cursor.is_same_entry(resumed) else entry
