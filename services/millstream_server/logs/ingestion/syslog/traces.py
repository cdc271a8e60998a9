"""Joins the syslog messages that are lines of one stack trace. This module does no I/O.

Docker sends each line of a program as a message. These three become one record, which has the
header and the time of the first::

    <27>Jan 31 12:00:00 cart[7]: ERROR cannot pay
    <27>Jan 31 12:00:00 cart[7]: shop.NoStockException: tea
    <27>Jan 31 12:00:00 cart[7]:     at shop.Cart.pay(Cart.java:3)

Only the third message shows that there is a trace, so the last few records are always held. The
records after an open trace are held too, which keeps their order. Messages are examined one by one
only near a trace. ``entries.joining`` decides which of them belong together, as it does for files.
"""

from datetime import UTC
from operator import attrgetter
from typing import NamedTuple

from millstream_server.logs.entries.envelopes import (
    LineEnvelope,
    each_may_have_trace,
    envelope_of,
    may_have_trace,
)
from millstream_server.logs.entries.joining import LineJoiner, is_trace_line
from millstream_server.logs.fields.times.line_time import line_time_ns
from millstream_server.logs.ingestion.syslog.messages import SyslogRecord

#: Covers the key, the header and the timestamp of a record.
RECORD_OVERHEAD_BYTES = 160
#: The lines of a trace have times within this period, and arrive within it.
TRACE_MS_MAX = 2000
_QUIET_S = 0.1
_QUIET_IN_TRACE_S = 0.5
_LOOKBACK_RECORDS = 8
# The traces of this many programs may be interleaved.
_TRACES_MAX = 8
_NS_PER_MS = 1_000_000
# Takes the place of a record that has become part of an earlier one.
_JOINED = SyslogRecord(b"", 0, names_host=False)
_value_of = attrgetter("value")


class _Line(NamedTuple):
    """A held record that has a syslog header."""

    #: The number of records before this one, since the joiner was created.
    number: int
    envelope: LineEnvelope
    timestamp_ms: int

    @property
    def states_time(self) -> bool:
        """True if the message has a time, and not only its header."""
        return line_time_ns(self.envelope.message, UTC, self.timestamp_ms * _NS_PER_MS) is not None

    @property
    def is_blank(self) -> bool:
        return not self.envelope.message.strip()


class _OpenEntry:
    """Lines of one program, which its next line may continue."""

    def __init__(self, first: _Line, arrival_ms: int) -> None:
        self.lines = [first]
        #: The lines after these stay separate records, unless a further line confirms them.
        self.confirmed_count = 1
        self.arrival_ms = arrival_ms
        self.joiner = LineJoiner(first.envelope.message, first.states_time)

    def add(self, line: _Line) -> bool:
        """Add a line, or return False if it does not continue the entry."""
        message = line.envelope.message
        if "\n" in message or abs(line.timestamp_ms - self.lines[0].timestamp_ms) > TRACE_MS_MAX:
            return False
        if not line.is_blank:
            follows_blank = self.lines[-1].is_blank
            if not self.joiner.accepts(message, line.states_time, follows_blank=follows_blank):
                return False
            if not self.joiner.awaits_frame:
                self.confirmed_count = len(self.lines) + 1
        self.lines.append(line)
        return True


class TraceJoiner:
    """Holds the last records of a connection or a UDP sender, up to ``bytes_max`` between calls."""

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._held: list[SyslogRecord] = []
        self._returned_count = 0
        self._arrival_ms = 0
        # By program, in the order of their creation.
        self._open: dict[tuple[str, ...], _OpenEntry] = {}

    @property
    def held_bytes(self) -> int:
        """The size of the records that have not been returned."""
        return size_of(self._held)

    @property
    def quiet_s(self) -> float:
        """Call ``flush`` if nothing arrives for this long."""
        return _QUIET_IN_TRACE_S if self._open else _QUIET_S

    def feed(self, records: list[SyslogRecord], arrival_ms: int) -> list[SyslogRecord]:
        """Add records, and return those that are complete."""
        self._arrival_ms = arrival_ms
        first_number = self._returned_count + len(self._held)
        self._held += records
        values = list(map(_value_of, records))
        if self._open or may_have_trace(b"\n".join(values).decode()):
            signs = each_may_have_trace(list(map(bytes.decode, values)))
            for number, has_sign in enumerate(signs, first_number):
                if (has_sign or self._open) and (line := self._line(number)):
                    self._examine(line)
        return self._take(self._complete_count())

    def flush(self) -> list[SyslogRecord]:
        """Return all held records."""
        for sender in list(self._open):
            self._close(sender)
        return self._take(len(self._held))

    def _line(self, number: int) -> _Line | None:
        record = self._held[number - self._returned_count]
        envelope = envelope_of(record.value.decode())
        return _Line(number, envelope, record.timestamp_ms) if envelope else None

    def _examine(self, line: _Line) -> None:
        sender = line.envelope.sender
        is_trace = is_trace_line(line.envelope.message)
        if is_trace and sender not in self._open:
            for earlier in self._lines_before(line):
                self._add(earlier, may_begin=True)
        self._add(line, may_begin=is_trace)
        if len(self._open) > _TRACES_MAX:
            self._close(next(iter(self._open)))

    def _lines_before(self, line: _Line) -> list[_Line]:
        """Return the recent lines of the same program."""
        start = max(self._returned_count, line.number - _LOOKBACK_RECORDS)
        lines = filter(None, map(self._line, range(start, line.number)))
        return [each for each in lines if each.envelope.sender == line.envelope.sender]

    def _add(self, line: _Line, *, may_begin: bool) -> None:
        sender = line.envelope.sender
        message = line.envelope.message
        if entry := self._open.get(sender):
            if entry.joiner.reveals_crash(message):
                heading = entry.lines[entry.confirmed_count - 1]
                entry = self._open[sender] = _OpenEntry(heading, self._arrival_ms)
            if entry.add(line):
                return
            self._close(sender)
        # A sender that puts several lines into a message has joined its traces itself.
        if may_begin and not line.is_blank and "\n" not in message:
            self._open[sender] = _OpenEntry(line, self._arrival_ms)

    def _close(self, sender: tuple[str, ...]) -> None:
        entry = self._open.pop(sender)
        first, *others = entry.lines[: entry.confirmed_count]
        text = first.envelope.extended([line.envelope.message for line in others])
        index = first.number - self._returned_count
        self._held[index] = self._held[index]._replace(value=text.encode(errors="replace"))
        for line in others:
            self._held[line.number - self._returned_count] = _JOINED

    def _complete_count(self) -> int:
        """Close the entries that exceed a limit, and return how many records need not be held."""
        count = max(0, len(self._held) - _LOOKBACK_RECORDS)
        for sender, entry in list(self._open.items()):
            index = entry.lines[0].number - self._returned_count
            is_late = abs(self._arrival_ms - entry.arrival_ms) > TRACE_MS_MAX
            if is_late or size_of(self._held[index:]) > self._bytes_max:
                self._close(sender)
            else:
                count = min(count, index)
        while not self._begins_entry(count) and size_of(self._held[count:]) > self._bytes_max:
            count += 1
        return count

    def _begins_entry(self, index: int) -> bool:
        number = self._returned_count + index
        return any(entry.lines[0].number == number for entry in self._open.values())

    def _take(self, count: int) -> list[SyslogRecord]:
        taken = list(filter(_value_of, self._held[:count]))
        del self._held[:count]
        self._returned_count += count
        return taken


def size_of(records: list[SyslogRecord]) -> int:
    """Return the approximate size of some records, in memory and in a batch."""
    return len(records) * RECORD_OVERHEAD_BYTES + sum(map(len, map(_value_of, records)))
