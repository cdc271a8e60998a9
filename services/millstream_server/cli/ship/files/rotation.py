"""Keeps track of which file holds which content, as one log is rotated.

A position stays with its inode while that holds the marked bytes. Otherwise it moves to a file
that has them, which covers copytruncate and compression. In doubt, a file is sent again.
"""

import os
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress

from millstream_server.cli.ship.files.content import Content, id_of, version_of
from millstream_server.cli.ship.files.context import Context
from millstream_server.cli.ship.files.dating import stated_times
from millstream_server.cli.ship.files.discovery import File, Listing, Match, age_order
from millstream_server.cli.ship.files.docker import container_name
from millstream_server.cli.ship.files.names import (
    live_name,
    rotation_number,
    service_of_path,
    without_compression,
)
from millstream_server.cli.ship.files.positions import (
    MARK_BYTES,
    LogState,
    Mark,
    Position,
    Version,
    mark_after,
)
from millstream_server.cli.ship.files.source import ABANDONED_S, ContentChanged, Source
from millstream_server.logs.entries.encodings import is_binary

# The steps of one rotation are at most this far apart.
_ROTATION_S = 3.0
# An append changes the modification time before the size, by up to this long.
_APPEND_S = 0.2
# The position of missing content is kept, in case that its file system returns.
_MISSING_S_MAX = 24 * 3600
_MISSING_COUNT_MAX = 100


class RotatedLog:
    """A live file and its rotated files."""

    def __init__(self, context: Context, live_path: str, state: LogState) -> None:
        #: True if a file changed during its use, so that reading must wait for a new listing.
        self.is_stale = False
        self._context = context
        self._live_path = live_path
        self._state = state
        self._sources = [Source(context, live_path, position) for position in state.positions]
        # The sources that this run sends.
        self._selected: set[Source] = set()
        # Sources that have just left their file, and since when a copy has been sought.
        self._sought: dict[Source, float | None] = {}
        self._located_s = 0.0
        self._unreadable: set[Source] = set()
        self._files: list[File] = []
        self._ignored: dict[str, Version] = {}

    @property
    def state(self) -> LogState | None:
        """What to store, or None if nothing remains of the log."""
        self._state.positions = [source.position for source in self._sources]
        return self._state if self._sources or self._files else None

    @property
    def is_busy(self) -> bool:
        """True if lines remain to be sent."""
        return any(source.has_unread or source.holds_lines for source in self._readable())

    def locate(self, listing: Listing, now_s: float) -> None:
        """Check that each known content is still in its file, under whatever name."""
        self.is_stale = False
        self._located_s = now_s
        self._unreadable.clear()
        had_files, self._files = bool(self._files), listing.files_of(self._live_path)
        if had_files != bool(self._files):
            self._context.changed.add(self._live_path)
        self._watch_live_file()
        by_inode = {file.status.st_ino: file for file in self._files}
        for source in self._sources:
            if source.position.missing_since_s is None and source not in self._sought:
                inode = source.position.version.inode
                file = by_inode.get(inode) or listing.find(os.path.dirname(self._live_path), inode)
                file = file or listing.find_below(self._live_path, inode)
                with self._using(source):
                    self._locate(source, file, now_s)

    def adopt(self, now_s: float) -> None:
        """Give the remaining files a position: that of a missing content, or a new one."""
        # A rotation may have begun after the listing, which would then lack the rotated file.
        if self.is_stale:
            return
        # A file that looks rewritten may have to pass its position to a copy.
        if any(source.doubted_s for source in self._readable()):
            return
        ignored, self._ignored = self._ignored, {}
        for file in self._files:
            if not file.status.st_size or id_of(file.status) in self._context.claimed:
                continue
            version = version_of(file.status)
            try:
                if ignored.get(file.path) == version or self._examine(file, now_s):
                    self._ignored[file.path] = version
            except (FileNotFoundError, ContentChanged):
                self.is_stale = True
                return
            except OSError as error:
                if self._match_of(file):
                    self._context.report.fail(f"cannot read {file.path}: {error.strerror}")
        self._handle_missing(now_s)

    def read(self, now_s: float) -> bool:
        """Send a portion of the oldest file with unread lines. Returns False if there is none."""
        sources = [] if self.is_stale else list(self._readable())
        for index, source in enumerate(sources):
            if not source.has_unread:
                if source.holds_lines:
                    source.release_quiet(self._located_s)
                continue
            if source.is_new:
                for older in sources[:index]:
                    older.flush()
            with self._using(source):
                source.read(now_s)
            return True
        return False

    def flush(self) -> None:
        """Send the held entries and report the gaps, because the run is ending."""
        for source in self._sources:
            if source in self._sought and not self.is_stale:
                self._give_up(source)
            elif not source.has_unread:
                source.flush()

    def close(self) -> None:
        """Close the files."""
        for source in self._sources:
            source.close()

    def _readable(self) -> Iterator[Source]:
        for source in self._sources:
            if source.file_id and source in self._selected and source not in self._unreadable:
                yield source

    @contextmanager
    def _using(self, source: Source) -> Iterator[None]:
        try:
            yield
        except ContentChanged:
            self._lose(source)
        except OSError as error:
            source.close()
            self._unreadable.add(source)
            self._context.report.fail(f"cannot read {source.position.path}: {error.strerror}")
        source.rest()

    def _lose(self, source: Source) -> None:
        source.detach()
        self._sought[source] = None
        self.is_stale = True
        self._ignored.clear()

    # ---- known content

    def _watch_live_file(self) -> None:
        if not self._files or (live := self._files[-1]).path != self._live_path or not live.match:
            return
        if self._state.pattern is None:
            times = (file.status.st_mtime_ns for file in self._files[:-1])
            self._state.history_ns = max(times, default=0)
        if self._state.pattern != live.match.pattern:
            self._state.pattern = live.match.pattern
            self._context.changed.add(self._live_path)

    def _locate(self, source: Source, file: File | None, now_s: float) -> None:
        position = source.position
        if file is not None:
            path, status = file.path, file.status
        elif source.content is not None:
            path, status = position.path, source.content.status()
        else:
            raise ContentChanged
        has_changed = version_of(status) != position.version
        if source.file_id is None:
            # A new file may have been given the inode of a deleted one.
            may_be_rotated = position.path in (path, self._live_path) or rotation_number(path)
            is_related = position.is_distinctive or not has_changed
            has_name = live_name(os.path.basename(path)) == os.path.basename(self._live_path)
            is_related = is_related or bool(may_be_rotated and has_name)
            if id_of(status) in self._context.claimed or not is_related:
                raise ContentChanged
            source.claim(status)
        old_path, position.path = position.path, path
        try:
            if has_changed:
                if source.content is not None and source.content.is_compressed:
                    source.close()
                source.verify()
                if self._awaits_growth(source, status, now_s):
                    return
        finally:
            position.path = old_path
        source.observe(path, status)
        self._select(source, file.match if file else None)
        source.active_s = min(source.active_s, now_s)  # The clock may have been set back.
        is_quiet = not source.has_unread and now_s - source.active_s >= ABANDONED_S
        if status.st_nlink == 0 and is_quiet:
            source.finish()
            source.is_exhausted = True
            self._lose(source)

    def _awaits_growth(self, source: Source, status: os.stat_result, now_s: float) -> bool:
        """Return True if a later scan must judge a change. Raises ContentChanged for a rewrite."""
        # Compressors set the modification time back to that of the original.
        if (
            status.st_mtime_ns < source.position.version.modified_ns
            or not source.may_be_rewritten()
        ):
            return False
        source.doubted_s = source.doubted_s or now_s
        if self._context.follow and abs(now_s - source.doubted_s) < _APPEND_S:
            return True
        raise ContentChanged

    def _select(self, source: Source, match: Match | None) -> None:
        position, context = source.position, self._context
        if source in self._selected:
            return
        if match:
            position.pattern = match.pattern
        elif not (position.pattern in context.patterns or self._state.pattern in context.patterns):
            return
        self._selected.add(source)
        if match and not source.is_new:
            if context.again:
                source.restart()
            else:
                context.report.has_resumed = True
        source.open()

    # ---- unknown files

    def _match_of(self, file: File) -> Match | None:
        """Return how a file is selected. A file that was live after the first run counts too."""
        pattern = self._state.pattern
        if file.match or pattern is None or pattern not in self._context.patterns:
            return file.match
        is_recent = file.status.st_mtime_ns > self._state.history_ns
        return Match(pattern, self._live_path) if is_recent else None

    def _examine(self, file: File, now_s: float) -> bool:
        """Give a file a position if it needs one. Returns True to ignore it until it changes."""
        context, match = self._context, self._match_of(file)
        missing = [source for source in self._sources if source.file_id is None]
        if not (match or missing):
            return True
        with closing(Content(file.path)) as content:
            if id_of(content.status()) != id_of(file.status):
                raise ContentChanged
            is_recent = context.follow and abs(now_s - file.status.st_mtime) < _ROTATION_S
            if is_recent and _is_being_compressed(file.path, content):
                return False
            if self._is_copy_of_deleted(content):
                return True  # It gets the position when the deleted file is closed.
            for source in sorted(missing, key=lambda source: -source.marks[-1].offset):
                if marks := self._marks_in(source, file, content):
                    self._attach(source, file, marks)
                    return False
            if match is None:
                return True
            head = content.read(0, MARK_BYTES)
            if not (head or content.corruption):
                return True
            if is_binary(head):
                report = context.report.fail if match.pattern == match.name else context.report.warn
                report(f"skipped {file.path}, because it is binary, not text")
                return True
            if original := self._original_of(file, content):
                if is_recent:
                    return False
                if original != self._live_path or stated_times(head, int(now_s * 1000)):
                    context.report.note(f"skipped {file.path}, because it is a copy of {original}")
                    return True
            self._add(file, match, content, head)
        return False

    def _marks_in(self, source: Source, file: File, content: Content) -> list[Mark]:
        """Return the marks of a missing content up to the last one that the file has."""
        position, marks = source.position, source.marks
        was_rotated = (
            file.path != self._live_path
            and source in self._sought
            and without_compression(position.path) == position.path
            and (position.path == self._live_path or content.is_compressed)
        )
        is_unchanged = file.status.st_mtime_ns == position.version.modified_ns
        if not (was_rotated or is_unchanged or position.is_distinctive):
            return []
        if not content.has(position.head):
            return []
        found = [mark for mark in marks if content.has(mark)]
        if found and found[-1] == marks[-1]:
            return marks
        # With copytruncate, the lines that were read just before the truncation are in no copy.
        is_shorter = not content.read(marks[-1].offset - 1, 1)
        return found if was_rotated and is_shorter and not self._any_file_has(marks[-1]) else []

    def _any_file_has(self, mark: Mark) -> bool:
        for file in self._files:
            if id_of(file.status) not in self._context.claimed and self._match_of(file):
                with suppress(OSError), closing(Content(file.path)) as content:
                    if content.has(mark):
                        return True
        return False

    def _is_copy_of_deleted(self, content: Content) -> bool:
        return content.is_compressed and any(
            source.content
            and not source.content.status().st_nlink
            and content.is_start_of(source.content)
            for source in self._readable()
        )

    def _original_of(self, file: File, content: Content) -> str | None:
        """Return the path of a file that is sent, and of which this one is a copy or its start."""
        paths = {without_compression(file.path), self._live_path} - {file.path}
        for other in self._files:
            is_sent = id_of(other.status) in self._context.claimed or other.match
            if other.path in paths and is_sent:
                with suppress(PermissionError), closing(Content(other.path)) as original:
                    if content.read(0, 1) and content.is_start_of(original):
                        return other.path
        for source in self._readable():
            if source.position.path == self._live_path:
                with self._using(source):
                    source.verify()  # It may have been truncated since the listing.
        if self.is_stale:
            raise ContentChanged
        return None

    def _add(self, file: File, match: Match, content: Content, head: bytes) -> None:
        context, version = self._context, version_of(file.status)
        service = container_name(file.path, context.report) or service_of_path(match.name)
        position = Position(*match, service, file.path, version, mark_after(head, len(head)))
        for moved in context.known.moved(head):
            is_same = moved.is_distinctive or moved.version == version
            if is_same and moved.marks and content.has(moved.marks[-1]):
                position.marks, position.is_distinctive = moved.marks, moved.is_distinctive
        source = Source(context, self._live_path, position)
        # A newly found rotated file is older than a live file that is still unread.
        index = len(self._sources)
        order = age_order(file.path, self._live_path)
        while index and (last := self._sources[index - 1]).is_new:
            if age_order(last.position.path, self._live_path) <= order:
                break
            index -= 1
        self._sources.insert(index, source)
        self._attach(source, file._replace(match=match), source.marks)

    def _attach(self, source: Source, file: File, marks: list[Mark]) -> None:
        self._sought.pop(source, None)
        self._context.changed.add(self._live_path)
        source.attach(file.path, file.status, marks)
        with self._using(source):
            self._select(source, file.match)
            source.open()

    # ---- missing content

    def _handle_missing(self, now_s: float) -> None:
        missing = [source for source in self._sources if source.file_id is None]
        for newer_count, source in enumerate(reversed(missing)):
            source.finish()
            if source in self._sought:
                since_s = self._sought[source] = self._sought[source] or now_s
                if abs(now_s - since_s) >= _ROTATION_S:
                    self._give_up(source)
                continue
            missing_s = now_s - (source.position.missing_since_s or now_s)
            if missing_s > _MISSING_S_MAX or newer_count >= _MISSING_COUNT_MAX:
                self._sources.remove(source)
                self._selected.discard(source)
                self._context.changed.add(self._live_path)

    def _give_up(self, source: Source) -> None:
        """Stop seeking a copy, and report the lines that may be lost."""
        del self._sought[source]
        source.position.missing_since_s = self._located_s
        self._context.changed.add(self._live_path)
        position, offset = source.position, source.marks[-1].offset
        is_compressed = without_compression(position.path) != position.path
        is_certain = source.has_unread and (is_compressed or position.version.size > offset)
        if is_certain or (position.path == self._live_path and not source.is_exhausted):
            event = "truncated or replaced" if os.path.exists(position.path) else "removed"
            self._context.report.gap(
                f"{position.path} was {event}, and no rotated copy was found; "
                f"{'the' if is_certain else 'any'} lines after byte {offset} are lost",
                is_certain=is_certain,
            )


def _is_being_compressed(path: str, content: Content) -> bool:
    original = without_compression(path)
    has_original = original != path and os.path.exists(original)
    return has_original or (content.is_compressed and content.is_corrupt())
