"""Joins the entries into which a long line was split. No I/O.

Docker splits a line after 16 KiB, Podman's conmon after about 8 KiB, and journald after 48 KiB of a
service's output. Each marks all pieces but the last. The messages are joined like the parts in a
container's log file, with the same limits, and the line keeps the other fields of its first piece.
"""

from collections.abc import Hashable
from dataclasses import dataclass
from typing import NamedTuple

import msgspec

from millstream_server.logs.entries.containers import UnwrappedLine
from millstream_server.logs.entries.cut_lines import ContainerLine, CutLineAssembler
from millstream_server.logs.entries.encodings import decode_keeping_invalid_bytes
from millstream_server.logs.entries.split_ids import SplitIds
from millstream_server.shipper.journal.entries import JournalEntry

#: A line waits this long for its next piece. The last one never comes if a container exits inside
#: a line, or if journald drops it because it is empty or exceeds the rate limit.
PIECE_WAIT_S = 10
_OPEN_LINES_MAX = 256
_MARKS = (
    "_LINE_BREAK",
    "CONTAINER_PARTIAL_MESSAGE",
    "CONTAINER_PARTIAL_ID",
    "CONTAINER_PARTIAL_ORDINAL",
    "CONTAINER_PARTIAL_LAST",
)
# Only the priority distinguishes a container's stdout from its stderr.
_CONTAINER_STREAM = ("CONTAINER_ID", "CONTAINER_NAME", "CONTAINER_PARTIAL_ID", "PRIORITY")


class JoinedEntry(NamedTuple):
    """An entry with a whole line, or with as much of it as could be held."""

    entry: JournalEntry
    # Empty unless the line is released in several entries.
    split_id: str = ""


@dataclass
class _OpenLine:
    first: JournalEntry
    assembler: CutLineAssembler
    # When the latest piece was written, and when it was read.
    uptime_us: int = 0
    read_s: float = 0.0

    def is_expired_at(self, uptime_us: int) -> bool:
        return abs(uptime_us - self.uptime_us) > PIECE_WAIT_S * 1_000_000

    def joined(self, lines: list[ContainerLine]) -> list[JoinedEntry]:
        fields = {name: value for name, value in self.first.fields.items() if name not in _MARKS}
        cursor, time_ms = self.first.cursor, self.first.time_ms
        return [
            JoinedEntry(
                JournalEntry(cursor, time_ms, fields | {"MESSAGE": line.wrapped.text}),
                line.split_id,
            )
            for line in lines
        ]


class PieceJoiner:
    """Holds the pieces of each stream. An *offset* counts the bytes that journalctl has printed."""

    def __init__(self) -> None:
        # The oldest line comes first.
        self._open: dict[Hashable, _OpenLine] = {}
        self._uptime_us = 0

    @property
    def held_offset(self) -> int | None:
        """The offset of the first piece that has not been released, if any."""
        if not self._open:
            return None
        lines = self._open.values()
        return min((at for line in lines for at in line.assembler.held_offsets), default=None)

    def add(self, entry: JournalEntry, offset: int, now_s: float) -> list[JoinedEntry]:
        """Return the entry itself unless it is a piece, and the lines that it ends."""
        self._uptime_us = entry.cursor.uptime_us
        is_partial = _is_partial(entry)
        if not (is_partial or self._open):
            return [JoinedEntry(entry)]
        stream = _stream_of(entry)
        released = []
        if stream in self._open and self._open[stream].is_expired_at(self._uptime_us):
            released += self._release(stream)
        if stream not in self._open:
            if not is_partial or _is_whole_object(entry):
                return [*released, JoinedEntry(entry)]
            if len(self._open) >= _OPEN_LINES_MAX:
                released += self._release(next(iter(self._open)))
            self._open[stream] = _OpenLine(entry, CutLineAssembler(SplitIds(entry.cursor.text), {}))
        line = self._open[stream]
        line.uptime_us = self._uptime_us
        line.read_s = now_s
        text = decode_keeping_invalid_bytes(entry.binary_message) or entry.message
        piece = UnwrappedLine(None, text, is_partial=is_partial)
        if whole := line.assembler.add(ContainerLine(offset, piece, entry.time_ms, 0, "")):
            released += self._open.pop(stream).joined([whole])
        return released

    def release_overdue(self, offset: int) -> list[JoinedEntry]:
        """Return the pieces that cannot be held longer, now that the journal is at an offset."""
        released = []
        for stream, line in list(self._open.items()):
            if line.is_expired_at(self._uptime_us):
                released += self._release(stream)
            else:
                released += line.joined(line.assembler.release_overdue(offset))
        return released

    def release_idle(self, now_s: float) -> list[JoinedEntry]:
        """Return the lines that have waited too long. Call this only if no entry is unread."""
        lines = self._open.items()
        idle = [stream for stream, line in lines if abs(now_s - line.read_s) > PIECE_WAIT_S]
        return [joined for stream in idle for joined in self._release(stream)]

    def release_all(self) -> list[JoinedEntry]:
        """Return all held pieces, because no more are expected."""
        return [joined for stream in list(self._open) for joined in self._release(stream)]

    def _release(self, stream: Hashable) -> list[JoinedEntry]:
        line = self._open.pop(stream)
        return line.joined(line.assembler.release_all())


def _is_partial(entry: JournalEntry) -> bool:
    fields = entry.fields
    if fields.get("_LINE_BREAK") == "line-max":
        return True
    # If a piece has both marks, the more specific one applies.
    is_last = fields.get("CONTAINER_PARTIAL_LAST") == "true"
    return fields.get("CONTAINER_PARTIAL_MESSAGE") == "true" and not is_last


def _is_whole_object(entry: JournalEntry) -> bool:
    """journald also marks a line of exactly 48 KiB, and drops its empty last piece. Only a JSON
    object shows that the stream's next entry is another line."""
    if "_LINE_BREAK" not in entry.fields or not entry.message.startswith("{"):
        return False
    try:
        msgspec.json.decode(entry.message, type=msgspec.Raw)
    except msgspec.DecodeError, RecursionError:
        return False
    return True


def _stream_of(entry: JournalEntry) -> Hashable:
    fields = entry.fields
    # A prefix such as <3> sets the priority of only the first piece of a service's line.
    names = ("_STREAM_ID",) if "_STREAM_ID" in fields else _CONTAINER_STREAM
    return entry.cursor.boot, *(str(fields.get(name)) for name in ("_PID", *names))
