"""Reads the entries of one pipe, and can copy its bytes to another descriptor."""

import os
import select
from time import monotonic
from typing import IO

from millstream.logging.line import Headers
from millstream.shared.wording import counted
from millstream_server.cli.invocation.wall_clock import now_ms
from millstream_server.logs.entries.decompression import CorruptInputError, Decompressor
from millstream_server.logs.entries.reader import QUIET_S, EntryReader, TextEntry
from millstream_server.logs.entries.source_parsers import ParserSource
from millstream_server.shipper.delivery.advice import encoding_advice, time_advice
from millstream_server.shipper.delivery.options import ShipOptions
from millstream_server.shipper.delivery.parser_feed import ParserFeed
from millstream_server.shipper.pipes.spool_sender import SpoolSender

# The largest capacity of a pipe, so that one read empties it.
_READ_BYTES = 1024 * 1024


class PipeReader:
    """Passes entries to a sender. Its methods block while the sender has no space."""

    def __init__(
        self,
        name: str,
        file: IO[bytes],
        options: ShipOptions,
        parsers: ParserFeed,
        sender: SpoolSender,
        copy_to: int | None = None,
    ) -> None:
        """``copy_to`` is given for a command's output, whose entries get the field ``stream``."""
        self.name = name
        self._file = file
        self._sender = sender
        self._copy_to = copy_to
        self._headers: Headers = () if copy_to is None else (("stream", name.encode()),)
        source = ParserSource(parsers.current, (*sender.headers.items(), *self._headers))
        self._reader = EntryReader(options.zone, declared_encoding=options.encoding, parsers=source)
        self._decompressor = Decompressor()
        self._last_line_s = 0.0
        self._reported_splits = 0
        self._has_reported_times = False
        self._has_reported_encoding = False

    @property
    def is_open(self) -> bool:
        """True until the input has ended."""
        return not self._file.closed

    def fileno(self) -> int:
        """Return the descriptor, for ``select``."""
        return self._file.fileno()

    def read(self) -> None:
        """Read once, and close the pipe at its end."""
        try:
            data = os.read(self.fileno(), _READ_BYTES)
        except BlockingIOError:
            return
        except OSError as error:
            self._sender.report_gap(f"cannot read {self.name}: {error.strerror}")
            data = b""
        has_reader = self._copy(data)
        try:
            for piece in self._decompressor.feed(data):
                self._send(self._reader.feed(piece, now_ms()))
        except CorruptInputError as error:
            self._sender.report_gap(f"cannot read the rest of {self.name}: {error}")
            self._decompressor = Decompressor()
            has_reader &= self._copy_to is not None
        if b"\n" in data:
            self._last_line_s = monotonic()
        if not (data and has_reader):
            self.close()

    def flush_if_quiet(self) -> None:
        """Send the last entry if no line has continued it for a while."""
        if monotonic() - self._last_line_s >= QUIET_S:
            self._send(self._reader.flush(now_ms()))

    def close(self) -> None:
        """Send the remaining entries, including an unfinished line."""
        self._file.close()
        try:
            self._send(self._reader.feed(self._decompressor.finish(), now_ms()))
        except CorruptInputError as error:
            self._sender.report_gap(f"cannot read the rest of {self.name}: {error}")
        self._send(self._reader.finish(now_ms()))

    def _send(self, entries: list[TextEntry]) -> None:
        self._sender.send(entries, self._headers)
        if not self._has_reported_times and (advice := time_advice(self.name, entries, now_ms())):
            self._has_reported_times = True
            self._sender.warn(advice)
        if self._reader.suspects_code_page and not self._has_reported_encoding:
            self._has_reported_encoding = True
            self._sender.warn(encoding_advice(self.name))
        splits = self._reader.splits
        if splits > 2 * self._reported_splits:
            self._reported_splits = splits
            self._sender.warn(
                f"split entries of {self.name} that are too large for one record "
                f"({counted(splits, 'time')} so far)"
            )

    def _copy(self, data: bytes) -> bool:
        """Return False if the reader has exited, as ``head`` does. The command must see that."""
        while data and self._copy_to is not None:
            try:
                data = data[os.write(self._copy_to, data) :]
            except BlockingIOError:
                select.select([], [self._copy_to], [])
            except BrokenPipeError:
                return False
            except OSError as error:
                self._copy_to = None
                self._sender.warn(f"cannot write to {self.name}, still shipping: {error.strerror}")
        return True
