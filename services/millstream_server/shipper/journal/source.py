"""Sends the entries of the journal, and advances the cursor as they are acknowledged.

During an outage, the journal is the buffer. The stored cursor never passes an entry that is held
or unacknowledged, so a restart can duplicate entries, but never skips one.

journalctl silently skips the files that a vacuum removes before it has read them. A jump in the
sequence numbers shows this only within one boot and one sequence, as when a user's file was removed
and the system's file was not. After any other jump, the entry before it is looked up again. A
vacuum removes the oldest files first, so that jump is reported only if the entry is gone too.
"""

import os
from collections import deque
from time import time

from millstream_server.cli.invocation.failures import CommandError
from millstream_server.logs.entries.containers import Headers
from millstream_server.logs.entries.encodings import UTF_8
from millstream_server.logs.entries.reader import QUIET_S, EntryReader, TextEntry
from millstream_server.logs.entries.source_parsers import ParserSource
from millstream_server.logs.fields.split_lines import pieces_of
from millstream_server.shipper.delivery.sender import entry_space
from millstream_server.shipper.files.context import ShipContext
from millstream_server.shipper.files.store import PositionStore
from millstream_server.shipper.journal import journalctl
from millstream_server.shipper.journal.entries import (
    JournalEntry,
    boot_of,
    has_hole,
    is_consecutive,
    is_same_entry,
    labels_of,
    parse_entry,
    uptime_of,
)
from millstream_server.shipper.journal.printed_lines import BINARY_BYTES_MAX

_RESTART_S = 5.0
# Each lookup starts a process, and the merged journals of several machines have many jumps.
_JUMP_CHECK_S = 1.0
# While entries keep arriving, each read collects them for this long.
_COLLECT_S = 0.02
_TRUNCATED = (
    f"the binary fields of a journal entry are truncated after {BINARY_BYTES_MAX >> 20} MiB, and "
    "then end with a note; the journal keeps them in full"
)


class JournalSource:
    """Its owner calls ``read`` and ``save`` repeatedly, once the destination is known."""

    def __init__(self, context: ShipContext, store: PositionStore) -> None:
        """Raises CommandError if the journal is the only input, and cannot be read."""
        #: True if another process is shipping the journal.
        self.is_locked = False
        self._context = context
        self._store = store
        self._pid = os.getpid()
        self._started_ms = int(time() * 1000)
        options = context.options
        labels = {"service": options.service, "host": options.host}
        names = [(name, text.encode(errors="replace")) for name, text in labels.items() if text]
        self._headers = (*names, *options.fields)
        self._key = f"{options.host}:journal".encode(errors="replace")
        self._space = 0
        # None until this process has the lock.
        self._reader: EntryReader | None = None
        self._stream: journalctl.JournalStream | None = None
        # The last entry that was read, acknowledged and stored. Empty is the start of the journal.
        self._read_cursor = self._acknowledged_cursor = self._stored_cursor = ""
        # The entries that the reader may hold, each with the offset of its end in the reader.
        self._held: deque[tuple[int, str]] = deque()
        self._offset = 0
        # The last entry that the current journalctl has printed.
        self._printed_cursor = ""
        # The entry before the oldest jump that is still unchecked.
        self._jump_cursor = ""
        self._has_hole = False
        self._jump_checked_s = 0.0
        # A first run does not report the entries that were removed before it began.
        self._holes_since_ms = self._started_ms
        self._is_flowing = False
        self._is_finished = False
        self._active_s = 0.0
        self._failed_s: float | None = None
        self._is_readable = False
        try:
            self._check_access()
        except CommandError:
            if not context.patterns:  # Otherwise the files are sent, and ``read`` reports this.
                raise

    def read(self, now_s: float) -> bool:
        """Send one portion. Returns True if more may follow at once. Raises CommandError."""
        if self._is_finished:
            return False
        stream = self._stream or self._open(now_s)
        follow = self._context.follow
        if stream is not None:
            lines, messages = stream.read(_COLLECT_S if self._is_flowing or not follow else 0)
            for message in messages:
                self._context.report.warn(f"journalctl: {message}")
            if stream.has_truncated:
                self._context.report.warn(_TRUNCATED)
            self._is_flowing = bool(lines) or stream.is_inside_entry
            if lines:
                self._active_s = now_s
                self._add(lines, int(now_s * 1000))
            if (code := stream.exit_code) is not None:
                self._handle_exit(code, now_s)
        if self._jump_cursor and abs(now_s - self._jump_checked_s) >= _JUMP_CHECK_S:
            self._jump_checked_s = now_s
            self._check_jump()
        if self._is_finished or abs(now_s - self._active_s) >= QUIET_S:
            self.flush()
        return self._stream is not None and (self._is_flowing or not follow)

    def flush(self) -> None:
        """Send the entries that were held in case a stack trace continues."""
        if self._reader is not None and self._held:
            self._send(self._reader.flush(int(self._active_s * 1000)))

    def save(self) -> None:
        """Store the acknowledged cursor. Raises CommandError."""
        if self._acknowledged_cursor != self._stored_cursor:
            self._store.save_cursor(self._acknowledged_cursor)
            self._stored_cursor = self._acknowledged_cursor

    def close(self) -> None:
        """Stop journalctl. A further ``read`` checks the cursor, and starts it again."""
        if self._stream is not None:
            self._stream.close()
            self._stream = None
        if self._jump_cursor:
            self._check_jump()

    def _check_access(self) -> None:
        journalctl.check_access()
        if self._context.from_end:
            self._store.propose_cursor(journalctl.last_cursor())
        self._is_readable = True

    def _acquire(self) -> bool:
        context = self._context
        cursor = self._store.acquire_cursor()
        self.is_locked = cursor is None
        if cursor is None:
            return False
        self._acknowledged_cursor = self._stored_cursor = cursor
        self._read_cursor = "" if context.again else cursor
        if self._read_cursor:
            self._holes_since_ms = 0
        context.report.has_resumed |= bool(self._read_cursor) and not context.from_end
        self._space = entry_space(context.sink, self._key, self._headers)
        parsers = ParserSource(context.current_parsers, self._headers)
        self._reader = EntryReader(entry_bytes_max=self._space, encoding=UTF_8, parsers=parsers)
        return True

    def _open(self, now_s: float) -> journalctl.JournalStream | None:
        if self._failed_s is not None and abs(now_s - self._failed_s) < _RESTART_S:
            return None
        try:
            if not self._is_readable:
                self._check_access()
            if self._reader or self._acquire():
                self._check_cursor()
                follow = self._context.follow
                self._stream = journalctl.JournalStream(self._read_cursor, follow=follow)
        except CommandError as error:
            self._handle_failure(error.message, now_s)
        self._printed_cursor = ""
        return self._stream

    def _check_cursor(self) -> None:
        """Report a cursor whose entry is gone, and move it back unless its boot has later entries.

        journalctl would otherwise skip new entries. After a power failure they reuse the sequence
        numbers of the lost ones, and after the clock was set back they have earlier times.
        """
        cursor = self._read_cursor
        if not cursor:
            return
        try:
            if is_same_entry(journalctl.cursor_at(cursor), cursor):
                return
            boot = boot_of(cursor)
            last = boot and journalctl.last_cursor_of_boot(boot)
            cause = (
                "the journal no longer has the last entry that was read, as after a vacuum or a "
                "power failure"
            )
        except journalctl.InvalidCursorError:
            last = ""
            cause = f"journalctl rejects the stored cursor {cursor!r}"
        if not last or uptime_of(last) < uptime_of(cursor):
            self._read_cursor = last
        start = "the next entry that it has" if last else "the start of the journal"
        self._context.report.gap(f"{cause}; continuing from {start}", is_certain=False)

    def _check_jump(self) -> None:
        """Report the unchecked jumps in the sequence numbers, if they indicate a vacuum."""
        cursor, self._jump_cursor = self._jump_cursor, ""
        if self._has_hole:
            self._has_hole = False
            text = "the journal lacks some entries between those that were read, as after a vacuum"
            self._context.report.gap(text, is_certain=False)
            return
        try:
            found = journalctl.cursor_at(cursor)
        except CommandError as error:
            text = f"cannot check whether a vacuum removed unread entries ({error.message})"
        else:
            if found and is_same_entry(found, cursor):
                return
            text = "a vacuum removed entries from the journal while it was being read"
        self._context.report.gap(text, is_certain=False)

    def _handle_exit(self, code: int, now_s: float) -> None:
        self.close()
        if code < 0:
            self._handle_failure(f"journalctl was killed by signal {-code}", now_s)
        elif code or self._context.follow:
            self._handle_failure(f"journalctl exited with code {code}", now_s)
        else:
            self._is_finished = True

    def _handle_failure(self, text: str, now_s: float) -> None:
        report = self._context.report
        if not self._context.follow:
            self._is_finished = True
            report.fail(f"{text}; the next run continues the journal")
            return
        is_new = self._failed_s is None or self._active_s > self._failed_s
        self._failed_s = now_s
        text = f"{text}; retrying every {_RESTART_S:g} s"
        if is_new:
            report.forget(text)
        report.warn(text)

    def _add(self, printed_lines: list[bytes], now_ms: int) -> None:
        assert self._reader is not None
        report = self._context.report
        lines: list[bytes] = []
        for printed in printed_lines:
            try:
                entry = parse_entry(printed)
            except ValueError as error:
                report.gap(f"cannot parse an entry of journalctl ({error})", is_certain=True)
                self._printed_cursor = ""  # The jump over this entry is not a vacuum.
                continue
            previous, self._printed_cursor = self._printed_cursor, entry.cursor
            if not previous and is_same_entry(entry.cursor, self._read_cursor):
                continue
            if previous and not is_consecutive(previous, entry.cursor):
                self._jump_cursor = self._jump_cursor or previous
                if entry.time_ms >= self._holes_since_ms and has_hole(previous, entry.cursor):
                    self._has_hole = True
            self._read_cursor = entry.cursor
            line = b"" if entry.is_from_shipper(self._pid, self._started_ms) else entry.line()
            if len(line) >= self._space:
                self._send(self._reader.feed(b"".join(lines), now_ms) + self._reader.flush(now_ms))
                lines.clear()
                self._send_in_pieces(entry, line)
            elif line:
                lines.append(line + b"\n")
                self._offset += len(line) + 1
            self._held.append((self._offset, entry.cursor))
        self._send(self._reader.feed(b"".join(lines), now_ms))

    def _send_in_pieces(self, entry: JournalEntry, line: bytes) -> None:
        sink = self._context.sink
        self._context.report.warn(
            "journal entries that exceed the topic's max.message.bytes "
            f"({sink.record_bytes_max}) are split into several records"
        )
        headers = tuple((dict(self._headers) | labels_of(entry)).items())
        pieces = pieces_of(line, entry_space(sink, self._key, headers))
        self._send([TextEntry(piece, entry.time_ms, ()) for piece in pieces], headers)

    def _send(self, entries: list[TextEntry], headers: Headers | None = None) -> None:
        assert self._reader is not None
        report = self._context.report
        position = self._reader.position
        cursor = ""
        while self._held and self._held[0][0] <= position:
            _, cursor = self._held.popleft()
        count = len(entries)
        if entries:
            report.add_times(entries)

        def acknowledge() -> None:
            self._acknowledged_cursor = cursor or self._acknowledged_cursor
            report.records += count
            report.has_journal |= count > 0

        self._context.sink.send(self._key, headers or self._headers, entries, acknowledge)
