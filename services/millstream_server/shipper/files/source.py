"""Reads the content of one file, and advances its position as the entries are acknowledged.

A source has three offsets. In a growing ``app.log``, it may have read 5,000 bytes, of which the
last 200 are held because a traceback may continue. Its last mark is then at 4,800, where the sent
entries end. The stored position moves to that mark only after the cluster has acknowledged them,
so a restart can duplicate lines, but never skips one.
"""

import os

from msgspec.structs import replace

from millstream.logging.split_ids import new_split_id
from millstream_server.logs.entries.encodings import UTF_8, decode, encoding_of
from millstream_server.logs.entries.reader import QUIET_S, EntryReader, TextEntry
from millstream_server.logs.entries.source_parsers import ParserSource
from millstream_server.shipper.delivery.advice import encoding_advice, time_advice
from millstream_server.shipper.delivery.sender import entry_space
from millstream_server.shipper.files.content import (
    FileContent,
    FileId,
    id_of,
    version_of,
)
from millstream_server.shipper.files.context import ShipContext
from millstream_server.shipper.files.dating import (
    conventions_of,
    end_of_old_copy_ms,
    modified_ms,
)
from millstream_server.shipper.files.positions import (
    MARK_BYTES,
    ContentMark,
    FilePosition,
    mark_after,
)
from millstream_server.shipper.files.rotation_rules import ABANDONED_S
from millstream_server.shipper.files.services import pod_fields

_READ_BYTES = 256 * 1024
# The time for a portion depends on its lines, and files are not discovered during that time.
_READ_LINES = 4096
_MARKS_MAX = 6
_BANNER_BYTES_MAX = 4096
_START = mark_after(b"", 0)


class ContentChanged(Exception):
    """The file no longer holds the bytes that were read from it."""


class FileSource:
    """The content behind one position. Methods that read raise OSError and ContentChanged."""

    def __init__(self, context: ShipContext, live_path: str, position: FilePosition) -> None:
        self.position = position
        #: None while no file is known to hold the content.
        self.file_id: FileId | None = None
        self.content: FileContent | None = None
        #: Like the position's marks, but including the unacknowledged entries.
        self.marks = position.marks or [_START]
        self.has_unread = not position.is_complete
        #: True if a copy was seen after the file's deletion.
        self.was_copied = False
        #: When the last bytes were read.
        self.active_s = 0.0
        #: Since when the file has looked rewritten.
        self.doubted_s: float | None = None
        #: Since when the file has been deleted with unsent lines, and has not been read.
        self.deleted_wait_s: float | None = None
        #: True if the file was closed with unsent lines, to free its disk space.
        self.was_released = False
        #: The end of the lines that --from-end has skipped in this run, for any destination.
        self.skipped_marks: list[ContentMark] = []
        self._context = context
        self._live_path = live_path
        self._key = _encode(f"{context.options.host}:{live_path}")
        pod = {name: _encode(value) for name, value in pod_fields(position.name).items()}
        self._headers = (
            ("service", _encode(context.options.service or position.service)),
            ("host", _encode(context.options.host)),
            ("file", _encode(position.name)),
            *(pod | dict(context.options.fields)).items(),
        )
        self._reader: EntryReader | None = None
        self._offset = self.marks[-1].offset
        # The bytes before ``_offset``, back to those that the next mark covers.
        self._window = b""
        self._written_ms = 0
        # Replaces a misleading modification time until the end of the file is reached.
        self._ended_ms: int | None = None
        self._has_sent = False
        self._unacknowledged_count = 0
        # The previous file, until the line that a container began there is sent from this one.
        self._predecessor: FileSource | None = None
        if not position.split_seed:
            self.renew_seed()

    @property
    def holds_lines(self) -> bool:
        """True if bytes were read and not yet sent."""
        return self._reader is not None and self._reader.position < self._offset

    @property
    def acknowledged_offset(self) -> int:
        """The offset at which the next run would continue."""
        return self.position.marks[-1].offset if self.position.marks else 0

    @property
    def has_unacknowledged(self) -> bool:
        """True if lines were passed to the sink, and the cluster has not acknowledged them."""
        return self._unacknowledged_count > 0

    @property
    def has_unsent(self) -> bool:
        """True if any line is unread, held or unacknowledged."""
        return self.has_unread or self.holds_lines or self.has_unacknowledged

    @property
    def is_deleted(self) -> bool:
        """True if the file is open and has no name."""
        return self.content is not None and self.content.status().st_nlink == 0

    @property
    def is_new(self) -> bool:
        """True if nothing was read yet."""
        return self._offset == 0

    @property
    def ends_inside_line(self) -> bool:
        """True if the last bytes that were read leave a container's line without its last part."""
        return self._reader is not None and bool(self._reader.cut_lines.open_lines)

    def renew_seed(self) -> None:
        """Choose other ids for long lines, because the offsets now stand for other lines."""
        self.position.split_seed = new_split_id()
        self._context.has_new_seeds = True
        self._context.changed.add(self._live_path)

    # ---- the file

    def claim(self, status: os.stat_result) -> None:
        """Reserve a file for this source."""
        self.file_id = id_of(status)
        self._context.claimed.add(self.file_id)

    def attach(self, path: str, status: os.stat_result, marks: list[ContentMark]) -> None:
        """Continue in a file that has the last of ``marks``."""
        self.claim(status)
        self.has_unread = True
        self.was_released = False
        self.marks = marks
        self._reader = None
        self._offset = marks[-1].offset
        self.position.missing_since_s = None
        self.position.buffered_end = 0
        self.position.is_displaced = False
        self.position.may_precede_gap = False
        self.observe(path, status)

    def detach(self) -> None:
        """Leave a file that no longer holds the content."""
        self.close()
        if self.file_id is not None:
            self._context.claimed.remove(self.file_id)
        self.file_id = None

    def observe(self, path: str, status: os.stat_result) -> None:
        """Note the file's current name and size."""
        position = self.position
        version = version_of(status)
        if (path, version) != (position.path, position.version):
            self._context.changed.add(self._live_path)
        if version != position.version:
            self.has_unread = True
            position.is_complete = False
        position.path = path
        position.version = version
        self.doubted_s = None

    def open(self) -> FileContent:
        """Return the open file. Call ``rest`` after using it."""
        if self.content is None:
            try:
                self.content = FileContent(self.position.path)
            except FileNotFoundError:
                raise ContentChanged from None
            self._context.spare_descriptors -= 1
            if id_of(self.content.status()) != self.file_id:
                self.close()
                raise ContentChanged
        return self.content

    def rest(self) -> None:
        """Close the file, unless keeping it open is useful and affordable."""
        if self.content is None:
            return
        # Reopening a compressed file means decompressing it from the start.
        if self.content.is_compressed and (self._reader or not self.has_unread):
            if not self.has_unread:
                self.close()
        elif self._context.spare_descriptors < 0:
            self.close()

    def close(self) -> None:
        """Close the file."""
        if self.content is not None:
            self.content.close()
            self.content = None
            self.deleted_wait_s = None
            self._context.spare_descriptors += 1

    def verify(self) -> None:
        """Check that the file still holds what was read."""
        content = self.open()
        last = mark_after(self._window, self._offset) if self._reader else self.marks[-1]
        if not (content.has(self.position.head) and content.has(last)):
            raise ContentChanged

    def may_be_rewritten(self) -> bool:
        """Return True if a changed file has not grown, and no time shows that its lines are the
        old ones. A job that overwrites its log often prints the same text again."""
        if self.is_new or self.position.is_distinctive:
            return False
        content = self.open()
        has_grown = content.status().st_size > self.position.version.size
        return not (has_grown or content.is_preallocated())

    # ---- reading

    def restart(self) -> None:
        """Forget that anything was sent."""
        self.marks = [_START]
        self._offset = 0
        self.has_unread = True

    def rewind(self) -> None:
        """Return to the stored position, and expect no more acknowledgements."""
        self.marks = self.position.marks or [_START]
        self.has_unread = not self.position.is_complete
        self._offset = self.marks[-1].offset
        self._reader = None
        self._unacknowledged_count = 0

    def has_content_of(self, other: FilePosition) -> bool:
        """Return True if another destination's position belongs to this content."""
        own = self.position
        is_same_file = own.version.inode == other.version.inode
        if self.file_id is None:
            return is_same_file and own.head == other.head
        if not (is_same_file or other.is_distinctive):
            return False
        try:
            content = self.open()
            return all(map(content.has, [other.head, *other.marks[-1:]]))
        except OSError, ContentChanged:  # The next scan handles these.
            return False
        finally:
            self.rest()

    def rebase(self, other: FilePosition | None) -> None:
        """Take over what another position has acknowledged, or else begin at the start."""
        position = self.position
        if other is None:
            position.marks = self.skipped_marks
            position.is_complete = False
        else:
            position.marks = other.marks
            position.is_complete = other.is_complete and other.version == position.version
            position.split_seed = other.split_seed or position.split_seed
        self.rewind()

    def continue_after(self, previous: "FileSource") -> None:
        """Complete the line that a rotation has interrupted, if the previous file ends with one."""
        self._predecessor = previous if previous.ends_inside_line else None

    def marks_in_copy(self, copy: FileContent, marks: list[ContentMark]) -> list[ContentMark]:
        """Send the held lines if a copy that has ``marks`` lacks some. Returns where to resume."""
        if not self.holds_lines or copy.reaches(self._offset):
            return marks
        offset = marks[-1].offset
        held = self._window[offset - self._offset :]
        is_within_held = marks == self.marks and held.startswith(copy.read(offset, len(held)))
        self.finish()
        return [*marks, copy.end_mark()] if is_within_held else marks

    def read(self, now_s: float, *, has_successor: bool) -> None:
        """Read and send one portion. ``has_successor`` is True if an unread file follows."""
        self.deleted_wait_s = None
        content = self.open()
        if self.is_new:
            self._ended_ms = end_of_old_copy_ms(content, self._context.options.zone, now_s)
        reader = self._reader or self._start(content, now_s)
        # Reading the last bytes again in the same call detects a truncation at any moment.
        known = self._window[-MARK_BYTES:]
        data = content.read(self._offset - len(known), len(known) + _READ_BYTES)
        head = self.position.head
        if not data.startswith(known) or not (content.is_compressed or content.has(head)):
            raise ContentChanged
        start = data[:MARK_BYTES]
        if self._offset <= MARK_BYTES and head.offset < len(start):
            self.position.head = mark_after(start, len(start))
        data = data[len(known) :]
        line_count = data.count(b"\n")
        self.has_unread = len(data) == _READ_BYTES or line_count > _READ_LINES
        if line_count > _READ_LINES:
            data = data[: len(data) * _READ_LINES // line_count]
        if data:
            self.active_s = now_s
            self._offset += len(data)
            self._window += data
            self._written_ms = self._ended_ms or modified_ms(content, now_s)
        if not self.has_unread:
            self._ended_ms = None
        entries = reader.feed(data, self._written_ms)
        self._send(reader, entries)
        if not self.has_unread and (content.is_compressed or not self._context.follow):
            may_grow = not (content.is_compressed or has_successor) and (
                now_s - modified_ms(content, now_s) / 1000 < ABANDONED_S
            )
            if self._context.from_end and may_grow:  # A later run sends the unfinished line.
                self.flush()
            elif not (has_successor and self.ends_inside_line):
                self.finish(may_grow=may_grow)
            if content.corruption:
                self._context.report.fail(
                    f"{self.position.path}: {content.corruption}; only its first {self._offset} "
                    "bytes of text were read"
                )

    def release_quiet(self, checked_s: float) -> None:
        """Send the held lines, if the file had been quiet for long enough at ``checked_s``."""
        quiet_s = checked_s - self.active_s
        if quiet_s >= ABANDONED_S:
            self.finish(may_grow=True)
        elif quiet_s >= QUIET_S:
            self.flush()

    def flush(self) -> None:
        """Send the held entries, but not an unfinished line."""
        if self._reader is not None and (entries := self._reader.flush(self._written_ms)):
            self._send(self._reader, entries)

    def finish(self, *, may_grow: bool = False) -> None:
        """Send everything that was read. If an unfinished line grows later, it is sent again as a
        whole, because a search could miss a line that is stored in two halves."""
        reader = self._reader
        if reader is None:
            return
        entries = reader.finish(self._written_ms, may_grow=may_grow)
        self._send(reader, entries, reader.unfinished_bytes)
        self._reader = None
        self._window = b""

    def _start(self, content: FileContent, now_s: float) -> EntryReader:
        head = content.read(0, MARK_BYTES)
        declared = self._context.options.encoding
        encoding = encoding_of(head, declared) if len(head) > 3 else None
        zone = self._context.options.zone
        parsers = self._context.current_parsers()
        conventions = conventions_of(content, encoding or UTF_8, zone, now_s, parsers)
        self.verify()
        mark = self.marks[-1]
        self._offset = mark.offset
        following = decode(content.read(mark.offset, 4), encoding or UTF_8)
        if following and following[0] not in "\r\n":
            self._offset -= mark.unfinished_bytes
        self._window = content.before(self._offset)
        self._reader = EntryReader(
            zone,
            entry_space(self._context.sink, self._key, self._headers),
            encoding=encoding,
            position=self._offset,
            conventions=conventions,
            split_seed=self.position.split_seed,
            open_split_ids=mark.split_ids,
            declared_encoding=declared,
            parsers=ParserSource(self._context.current_parsers, self._headers),
        )
        if self._predecessor is not None and self._predecessor._reader is not None:
            self._reader.cut_lines.take_over(self._predecessor._reader.cut_lines.open_lines)
        return self._reader

    def _send(
        self, reader: EntryReader, entries: list[TextEntry], unfinished_bytes: int = 0
    ) -> None:
        position = self.position
        context = self._context
        offset = reader.position
        end = len(self._window) - (self._offset - offset)
        start = max(0, end - MARK_BYTES)
        if offset > self.marks[-1].offset:
            mark = replace(
                mark_after(self._window[start:end], offset),
                unfinished_bytes=unfinished_bytes,
                split_ids=reader.open_split_ids(offset - unfinished_bytes),
            )
            self.marks = [*self.marks[1 - _MARKS_MAX :], mark]
        self._window = self._window[start:]
        position.is_distinctive |= reader.timed_count > 0
        if entries:
            self._report(reader, entries)
        marks = self.marks
        version = position.version
        count = len(entries)
        is_corrupt = self.content is not None and self.content.corruption
        is_complete = offset == self._offset and not (self.has_unread or is_corrupt)

        def acknowledge() -> None:
            self._unacknowledged_count -= count
            position.marks = marks
            if not self.has_unacknowledged:
                position.buffered_end = 0
            position.is_complete = is_complete and version == position.version
            context.report.records += count
            if count and not self._has_sent:
                self._has_sent = True
                context.report.files += 1
            context.changed.add(self._live_path)

        self._unacknowledged_count += count
        context.sink.send(self._key, self._headers, entries, acknowledge)
        if self._predecessor is not None and offset > 0:
            self._predecessor._pass_interrupted_line()
            self._predecessor = None

    def _pass_interrupted_line(self) -> None:
        """Advance over the parts that the next file has sent with the rest of their line."""
        if self._reader is not None:
            self._reader.cut_lines.drop_open_lines()
            self.finish()

    def _report(self, reader: EntryReader, entries: list[TextEntry]) -> None:
        report = self._context.report
        name = self.position.name
        report.add_times(entries)
        if reader.splits:
            report.warn(
                f"{name}: lines that exceed the topic's max.message.bytes "
                f"({self._context.sink.record_bytes_max}) are split into several records"
            )
        if reader.suspects_code_page:
            report.warn(encoding_advice(name))
        if not (self.position.is_distinctive or self.has_unread or self._may_hold_time(reader)):
            report.note(
                f"{name}: found no times in the lines, so they get the time at which the file was "
                "last modified; `millstream parser create` can describe their format"
            )
        if advice := time_advice(name, entries, self.active_s * 1000):
            report.warn(advice)

    def _may_hold_time(self, reader: EntryReader) -> bool:
        """True if the held entry could be the first after a banner. A busy log always holds one."""
        return self.holds_lines and reader.position < _BANNER_BYTES_MAX


def _encode(text: str) -> bytes:
    return decode(os.fsencode(text), UTF_8).encode()
