"""The segments of a log in offset order: finding, rolling, syncing and removing them.

The list is one tuple that is replaced as a whole, so that readers on other threads always see a
consistent list. One thread at a time changes it (the log's append lock).
"""

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from contextlib import suppress
from threading import Lock

from millstream_server.storage.compaction.compaction import Replacement
from millstream_server.storage.model.appends import StagedAppend
from millstream_server.storage.model.config import LogConfig
from millstream_server.storage.model.health import is_refusal
from millstream_server.storage.segment.names import SegmentName
from millstream_server.storage.segment.open_files import OpenFiles
from millstream_server.storage.segment.scan import DamageError, walk_headers
from millstream_server.storage.segment.segment import Segment

DELETED_SUFFIX = ".deleted"


class SegmentList:
    """All segments of one log, at least one; appends go to the last."""

    def __init__(
        self, files: OpenFiles, folder: str, segments: Iterable[Segment], *, unsynced: bool = False
    ) -> None:
        """``unsynced``: the folder and its files were just created and are not synced."""
        self._files = files
        self._folder = folder
        self.all: tuple[Segment, ...] = tuple(segments)
        # True if a segment file was created whose directory entry is not synced yet.
        self._entries_dirty = unsynced

    @property
    def active(self) -> Segment:
        """The segment that appends go to."""
        return self.all[-1]

    @property
    def size_bytes(self) -> int:
        """Bytes of all segment files."""
        return sum(segment.size for segment in self.all)

    def holding(self, offset: int) -> Segment:
        """The segment that holds an offset, which must not be below the first base offset."""
        segments = self.all
        return segments[max(0, bisect_right(segments, offset, key=_base) - 1)]

    def must_roll(self, append: StagedAppend, pending_bytes: int, config: LogConfig) -> bool:
        """True if the append needs a new segment after ``pending_bytes`` are written to this one.
        An append never spans two segments, so that it can be undone by truncating one file."""
        active = self.active
        size = active.size + pending_bytes
        if size == 0:
            return False
        first = active.first_append_ms
        aged = first is not None and append.append_timestamp_ms - first >= config.segment_ms
        return aged or size + append.size_bytes > config.segment_bytes

    def roll(self) -> None:
        """Close the open segment and begin a new one at its end. Nothing is synced here: ``sync``
        does that before the synced end passes the new base offset (invariant 15). Raises OSError;
        then the open segment stays in use."""
        old = self.active
        new = Segment(self._files, self._folder, SegmentName(old.tail.next_offset))
        old.store.release_reserve()
        try:
            new.create()
        except OSError:
            if self._files.exists(new.store.path):
                self._files.remove(new.store.path)
            raise
        old.finish()
        self._entries_dirty = True
        self.all = (*self.all, new)

    def sync(self) -> None:
        """Sync every segment that has unsynced bytes, and the folder if files were created. Raises
        OSError: fatal."""
        segments = self.all
        dirty = self._take_dirty()
        first = len(segments) - 1
        while first > 0 and segments[first - 1].store.is_open:
            first -= 1
        for segment in segments[first:]:
            segment.store.sync()
        if dirty:
            self._files.sync_directory(self._folder)
        for segment in segments[first:-1]:
            segment.store.retire()

    def _take_dirty(self) -> bool:
        dirty = self._entries_dirty
        if dirty:  # do not write False otherwise: another thread may set it to True in between
            self._entries_dirty = False
        return dirty

    def sync_names(self) -> None:
        """Sync the folder if files were created. Raises OSError: fatal."""
        if self._take_dirty():
            self._files.sync_directory(self._folder)

    def flush_indexes(self) -> None:
        """Write the index entries of the open segment. Raises OSError."""
        self.active.flush_indexes()

    def boundary_below(self, offset: int) -> int:
        """The base offset of the batch that holds an offset; the offset itself if it is below the
        first segment. If damage makes the batch unreadable, the base offset of its segment. Raises
        OSError."""
        if offset < self.all[0].base_offset:
            return offset
        segment = self.holding(offset)
        if offset >= segment.tail.next_offset:
            return segment.tail.next_offset
        with suppress(DamageError), segment.store.reading() as file:
            position = segment.position_of(offset)
            return next(walk_headers(file, position, segment.size)).header.base_offset
        return segment.base_offset

    def remove_below(self, offset: int) -> list[str]:
        """Remove closed segments that end at or below an offset from the list and rename their
        files. Returns the new paths, whose files are to be removed later. Raises OSError."""
        segments = self.all
        count = 0
        while count + 1 < len(segments) and segments[count + 1].base_offset <= offset:
            count += 1
        self.all = segments[count:]
        return self._take_away(segments[:count])

    def _take_away(self, segments: Iterable[Segment]) -> list[str]:
        trash: list[str] = []
        for segment in segments:
            segment.store.retire()
            for path in segment.paths:
                with suppress(FileNotFoundError):  # indexes may be missing
                    trash.append(self._set_aside(path))
        return trash

    def _set_aside(self, path: str) -> str:
        aside = path + DELETED_SUFFIX
        try:
            self._files.rename(path, aside)
        except OSError as error:
            if not is_refusal(error):
                raise
            return path  # a full disk may have no space for the new name: keep the old one
        return aside

    def replace(self, done: Replacement, lock: Lock) -> list[str]:
        """Put a compacted segment in the place of others; returns the paths of their files, which
        are to be removed later. Appends hold the lock. Raises ValueError if these segments are no
        longer there, OSError."""
        segments = self.all
        first = segments.index(done.replaced[0])
        end = first + len(done.replaced)
        if segments[first:end] != done.replaced:
            raise ValueError("the segments have changed")
        new = done.segment
        self._files.rename(done.temporary_path, new.store.path)
        self._files.sync_directory(self._folder)
        new.finish()
        with lock:  # an append may have begun a new segment meanwhile
            self.all = (*segments[:first], new, *self.all[end:])
        trash = []
        for path in self._take_away(done.replaced):
            if path.endswith(DELETED_SUFFIX):
                trash.append(path)
            else:  # it kept its name, which another segment may get before the trash is emptied
                with suppress(OSError):  # the next start removes it
                    self._files.remove(path)
        return trash

    def truncate(self, offset: int, interval: int) -> None:
        """Cut the batch that holds an offset and everything after it, and sync the files and the
        folder (invariant 15). Raises DamageError, OSError."""
        kept = [segment for segment in self.all if segment.base_offset < offset] or [self.all[0]]
        gone = self.all[len(kept) :]
        self.all = tuple(kept)
        self._remove(gone)
        self._files.sync_directory(self._folder)
        active = self.active
        active.take_plain_name()
        active.store.open_for_writing()
        active.truncate(offset, interval)

    def remove_all(self) -> None:
        """Remove the files of all segments durably, newest first. Raises OSError."""
        self._remove(self.all)

    def _remove(self, segments: Sequence[Segment]) -> None:
        """Remove segments newest first, and sync after each one. Otherwise a power cut could keep
        only the removal of an older one, which would leave a gap."""
        for segment in reversed(segments):
            segment.remove()
            self._files.sync_directory(self._folder)

    def restart(self, offset: int) -> None:
        """Replace all segments with an empty one at an offset. Raises OSError."""
        self.remove_all()
        new = Segment(self._files, self._folder, SegmentName(offset))
        new.create()
        self._files.sync_directory(self._folder)
        self.all = (new,)


def _base(segment: Segment) -> int:
    return segment.base_offset
