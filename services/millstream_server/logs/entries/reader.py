"""Converts the uncompressed bytes of one source to entries, in the order of their first lines."""

from collections import deque
from collections.abc import Hashable
from datetime import UTC, tzinfo
from itertools import islice
from operator import itemgetter
from typing import NamedTuple

from millstream_server.logs.entries.containers import (
    Headers,
    Wrapped,
    container_line,
    headers_bytes,
)
from millstream_server.logs.entries.envelopes import Envelope, envelope_of, may_have_trace
from millstream_server.logs.entries.joining import (
    Joiner,
    are_unrelated,
    is_trace_line,
    surely_starts_entry,
)
from millstream_server.logs.entries.lines import LineSplitter, NumberedLine
from millstream_server.logs.entries.timeline import Timeline
from millstream_server.logs.line.split_lines import SPLIT_HEADER, new_split_id, pieces_of

#: Leaves space for a key and headers within the default max.message.bytes.
ENTRY_BYTES_MAX = 1024 * 1024 - 8192
#: Call ``flush`` when the source has been quiet for this long.
QUIET_S = 1.0
# An entry that may still continue delays the entries of other streams, within these limits.
_DELAY_MS_MAX = 2000
_DELAY_BYTES_MAX = 4 * 1024 * 1024
_BLANK_LINES_MAX = 5
# The stack traces of this many senders may be interleaved.
_TRACES_MAX = 8


class Entry(NamedTuple):
    """One log line, or several that belong together."""

    # UTF-8, without the last line ending.
    value: bytes
    timestamp_ms: int
    # The fields of a container's wrapper, and the id of a split line.
    headers: Headers


class _Draft:
    """An entry that has not been returned yet. Most keep the defaults of the class."""

    stream: Hashable = None
    prefix = ""
    headers: Headers = ()
    joiner: Joiner | None = None
    blank_lines = ""
    last_offset = 0
    split_id = ""
    # The envelopes of the first and the last line, if ``lines`` holds their messages.
    envelope: Envelope | None = None
    last_envelope: Envelope | None = None

    def __init__(self, offset: int, text: str, time_ms: int | None, now_ms: int) -> None:
        self.offset = offset
        self.lines = [text]
        self.size = len(text)
        self.time_ms = time_ms
        self.arrived_ms = now_ms

    def open_envelope(self, envelope: Envelope) -> None:
        """Replace the only line by its message, in the stream of its sender."""
        self.envelope, self.stream, self.lines = envelope, envelope.sender, [envelope.message]


class EntryReader:
    """Splits, decodes, unwraps and joins lines. It drops blank lines between entries, and splits
    an entry that exceeds ``entry_bytes_max`` into several.

    ``now_ms`` is the time at which the bytes were written at the latest. It supplies missing years
    and times. To resume inside a source, pass its ``encoding`` and an earlier ``position``.
    Without ``day_first``, the order of day and month is learned from the lines.
    """

    def __init__(
        self,
        zone: tzinfo = UTC,
        entry_bytes_max: int = ENTRY_BYTES_MAX,
        *,
        encoding: str | None = None,
        position: int = 0,
        day_first: bool | None = None,
    ) -> None:
        #: The number of returned entries that stated their time.
        self.timed_count = 0
        #: The size of the unfinished line at the last ``finish``.
        self.unfinished_bytes = 0
        self._bytes_max = entry_bytes_max
        self._splitter = LineSplitter(max(entry_bytes_max, ENTRY_BYTES_MAX), encoding, position)
        self._timeline = Timeline(zone, day_first)
        self._splits = 0
        self._drafts: deque[_Draft] = deque()
        # By stream, the draft that may continue, and the pieces of an unfinished line.
        self._open: dict[Hashable, _Draft] = {}
        self._partial: dict[Hashable, _Draft] = {}
        # The senders of envelopes that are writing a stack trace.
        self._traces: list[Hashable] = []

    @property
    def position(self) -> int:
        """The offset before which every line has been returned."""
        held = (*self._drafts, *self._partial.values())
        return min((draft.offset for draft in held), default=self._splitter.offset)

    @property
    def splits(self) -> int:
        """The number of times that an oversized entry was split."""
        return self._splits + self._splitter.splits

    def feed(self, data: bytes, now_ms: int) -> list[Entry]:
        """Return the entries that are complete. The last one is held, because it may continue."""
        self._add_lines(self._splitter.feed(data), now_ms)
        for stream, pieces in list(self._partial.items()):
            if self._splitter.offset - pieces.offset > _DELAY_BYTES_MAX:
                self._end_partial(stream)
        return self._take(now_ms)

    def flush(self, now_ms: int) -> list[Entry]:
        """Return the held entries, but not an unfinished line."""
        self._open.clear()
        return self._take(now_ms)

    def finish(self, now_ms: int) -> list[Entry]:
        """Return everything, including an unfinished line. More bytes may still be fed."""
        lines = self._splitter.finish()
        self._add_lines(lines, now_ms)
        starts = [offset for offset, _ in lines[-1:]]
        starts += [pieces.offset for pieces in self._partial.values()]
        self.unfinished_bytes = self._splitter.offset - min(starts) if starts else 0
        for stream in list(self._partial):
            self._end_partial(stream)
        return self.flush(now_ms)

    def _add_lines(self, lines: list[NumberedLine], now_ms: int) -> None:
        portion = "\n".join(map(itemgetter(1), lines))
        self._timeline.preview(portion, now_ms)
        has_traces = bool(self._traces) or may_have_trace(portion)
        read_time, split_ids = self._timeline.read, self._splitter.split_ids
        for offset, text in lines:
            draft = _Draft(offset, text, read_time(text, now_ms), now_ms)
            if split_ids:
                draft.split_id = split_ids.pop(offset, "")
            if wrapped := container_line(text):
                self._add_wrapped(draft, wrapped)
            elif not (has_traces and self._add_enveloped(draft)):
                self._add(draft)

    def _add_enveloped(self, line: _Draft) -> bool:
        """Add a line of syslog or the journal if its sender is writing a stack trace."""
        text = line.lines[0]
        if not (self._traces or may_have_trace(text)):
            return False
        for sender in list(self._traces):
            draft = self._open.get(sender)
            if not (draft and _are_close(draft, line)) or len(self._traces) > _TRACES_MAX:
                self._open.pop(sender, None)
                self._traces.remove(sender)
        if (envelope := envelope_of(text)) is None:
            return False
        sender, is_trace = envelope.sender, is_trace_line(envelope.message)
        if sender not in self._traces:
            if not is_trace:
                return False
            self._traces.append(sender)
            self._reopen_last_line(sender, line)
        self._open.pop(None, None)
        line.open_envelope(envelope)
        self._add(line)
        if self._open.get(sender) is line and not is_trace and len(line.lines) == 1:
            self._traces.remove(sender)
            line.stream, line.envelope, line.lines = None, None, [text]
            self._open[None] = self._open.pop(sender)
        return True

    def _reopen_last_line(self, sender: Hashable, line: _Draft) -> None:
        """Let a stack trace join the sender's last line, if that is still held."""
        for draft in islice(reversed(self._drafts), _TRACES_MAX):
            envelope = draft.envelope or envelope_of(draft.lines[0])
            if envelope and envelope.sender == sender:
                is_plain = draft.stream is None or draft.envelope
                if is_plain and len(draft.lines) == 1 and _are_close(draft, line):
                    draft.open_envelope(envelope)
                    self._open[sender] = draft
                return

    def _add_wrapped(self, draft: _Draft, wrapped: Wrapped) -> None:
        draft.stream, text, draft.prefix, draft.headers, is_partial = wrapped
        draft.lines[0], draft.size = text, len(text)
        if pieces := self._partial.get(draft.stream):
            pieces.lines.append(text)
            pieces.split_id = pieces.split_id or draft.split_id
            if not is_partial:
                self._end_partial(draft.stream)
        elif is_partial:
            self._partial[draft.stream] = draft
        else:
            self._add(draft)

    def _end_partial(self, stream: Hashable) -> None:
        draft = self._partial.pop(stream)
        text = "".join(draft.lines)
        draft.lines, draft.size = [text], len(text)
        self._add(draft)

    def _add(self, line: _Draft) -> None:
        text = line.lines[0]
        previous = self._open.get(line.stream)
        if not text or text.isspace():
            if previous is not None:
                previous.blank_lines += text + "\n"
                if previous.blank_lines.count("\n") > _BLANK_LINES_MAX:
                    del self._open[line.stream]
            return
        is_first = line.time_ms and line.stream is None and surely_starts_entry(text)
        if previous is None or is_first or not self._join(previous, line):
            self._open[line.stream] = line
            self._drafts.append(line)

    def _join(self, draft: _Draft, line: _Draft) -> bool:
        text = line.lines[0]
        if len(draft.lines) == 1 and are_unrelated(draft.lines[0], text):
            return False
        size = draft.size + len(draft.blank_lines) + 1 + line.size
        if size > self._bytes_max or line.split_id:
            return False
        joiner = draft.joiner = draft.joiner or Joiner(draft.lines[0], self._states_time(draft))
        if joiner.reveals_crash(text):
            line.lines.insert(0, draft.lines.pop().rpartition("\n")[2])
            line.offset, line.envelope = draft.last_offset, draft.last_envelope
            return False
        if not joiner.accepts(text, self._states_time(line)):
            return False
        draft.lines.append(draft.blank_lines + text)
        draft.size, draft.blank_lines, draft.last_offset = size, "", line.offset
        draft.last_envelope = line.envelope
        return True

    def _states_time(self, draft: _Draft) -> bool:
        """Return True if the text has a time, and not only its wrapper."""
        if draft.stream is None:
            return draft.time_ms is not None
        return self._timeline.states_time(draft.lines[0], draft.arrived_ms)

    def _take(self, now_ms: int) -> list[Entry]:
        drafts, taken = self._drafts, []
        while drafts:
            draft = drafts[0]
            if self._open.get(draft.stream) is draft:
                is_late = len(drafts) > 1 and now_ms - draft.arrived_ms > _DELAY_MS_MAX
                if not is_late and self._splitter.offset - draft.offset <= _DELAY_BYTES_MAX:
                    break
                del self._open[draft.stream]
            taken.append(drafts.popleft())
        if not taken:
            return []
        stated = [draft.time_ms for draft in taken]
        self.timed_count += len(stated) - stated.count(None)
        following_ms = drafts[0].time_ms if drafts else None
        arrivals = [draft.arrived_ms for draft in taken]
        times = self._timeline.complete(stated, arrivals, following_ms)
        entries = []
        for draft, time_ms in zip(taken, times, strict=True):
            if draft.envelope:
                draft.lines = [draft.envelope.extended(draft.lines[1:])]
            value = (draft.prefix + "\n".join(draft.lines)).encode("utf-8", "replace")
            if len(value) > self._bytes_max // 2 or draft.split_id:
                entries += self._pieces(Entry(value, time_ms, draft.headers), draft.split_id)
            else:
                entries.append(Entry(value, time_ms, draft.headers))
        return entries

    def _pieces(self, entry: Entry, split_id: str) -> list[Entry]:
        """Split an entry if it is too large. With ``split_id``, it is already a piece of a line."""
        value, time_ms, headers = entry
        if not split_id and len(value) + headers_bytes(headers) <= self._bytes_max:
            return [entry]
        headers = (*headers, (SPLIT_HEADER, (split_id or new_split_id()).encode()))
        limit = max(self._bytes_max - headers_bytes(headers), self._bytes_max // 2)
        pieces = [Entry(piece, time_ms, headers) for piece in pieces_of(value, limit)]
        self._splits += len(pieces) - 1
        return pieces


def _are_close(first: _Draft, second: _Draft) -> bool:
    if first.time_ms is None or second.time_ms is None:
        return True
    return abs(first.time_ms - second.time_ms) <= _DELAY_MS_MAX
