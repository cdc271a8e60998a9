"""The segments of a log in offset order: finding, rolling, syncing and removing them.

The list is a tuple that is replaced as a whole, so readers on other threads always see a consistent
list. The log's lock ensures that only one thread at a time changes it.
"""

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from contextlib import suppress
from threading import Lock

from millstream_server.storage.compaction.compaction import Replacement
from millstream_server.storage.model.health import is_temporary
from millstream_server.storage.segment.names import SegmentName
from millstream_server.storage.segment.open_files import OpenFiles
from millstream_server.storage.segment.scan import CorruptSegmentError, walk_headers
from millstream_server.storage.segment.sealed_segment import SealedSegment
from millstream_server.storage.segment.segment import Segment

DELETED_SUFFIX = ".deleted"


class SegmentList:
    """The segments of one log. There is always at least one, and the last is the active segment.

    Another thread may briefly see a sealed segment at the end, before ``roll_if_sealed``.
    """

    def __init__(
        self, files: OpenFiles, folder: str, segments: Iterable[Segment], *, unsynced: bool = False
    ) -> None:
        """``unsynced`` means that the folder and its files were just created and are not synced
        yet."""
        self._files = files
        self._folder = folder
        self.all: tuple[Segment, ...] = tuple(segments)
        # True if a segment file was created whose directory entry is not synced yet.
        self._entries_dirty = unsynced
        # True until a sync of the new folder has completed.
        self.is_new = unsynced

    @property
    def active(self) -> Segment:
        """The active segment, which receives the appends."""
        return self.all[-1]

    @property
    def size_bytes(self) -> int:
        """The total size of the segment files."""
        return sum(segment.disk_bytes for segment in self.all)

    @property
    def record_bytes(self) -> int:
        """The total size of the batches that readers receive."""
        return sum(segment.record_bytes for segment in self.all)

    def holding(self, offset: int) -> Segment:
        """Return the segment that contains an offset, which must not be below the first base
        offset."""
        segments = self.all
        return segments[max(0, bisect_right(segments, offset, key=_base) - 1)]

    def roll(self) -> None:
        """Roll the active segment: begin a new one at its end offset.

        No record is synced here. ``sync`` does that before the synced end offset passes the new
        base offset (invariant 15). Raises OSError, in which case the old segment stays active.
        """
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
        """Sync every segment that has unsynced bytes, and the folder if files were created in it.
        Raises OSError, which is fatal."""
        segments = self.all
        dirty = self._take_dirty()
        first = len(segments) - 1
        while first > 0 and segments[first - 1].store.is_open:
            first -= 1
        for segment in segments[first:]:
            segment.store.sync()
        if dirty:
            self._sync_folder()
        for segment in segments[first:-1]:
            segment.store.retire()

    def _take_dirty(self) -> bool:
        dirty = self._entries_dirty
        # Reset it only if it was set: otherwise this could overwrite another thread's True.
        if dirty:
            self._entries_dirty = False
        return dirty

    def sync_names(self) -> None:
        """Sync the folder if it is new or has new files. Raises OSError, which is fatal."""
        if self._take_dirty() or self.is_new:
            self._sync_folder()

    def _sync_folder(self) -> None:
        self._files.sync_directory(self._folder)
        self.is_new = False

    def flush_indexes(self) -> None:
        """Write the buffered index entries of the active segment. Raises OSError."""
        self.active.flush_indexes()

    def boundary_below(self, offset: int) -> int:
        """Return the base offset of the batch that contains ``offset``.

        Returns ``offset`` itself if it is below the first segment, and the segment's base offset if
        corruption makes the batch unreadable. Raises OSError.
        """
        if offset < self.all[0].base_offset:
            return offset
        segment = self.holding(offset)
        if offset >= segment.tail.next_offset:
            return segment.tail.next_offset
        with suppress(CorruptSegmentError), segment.store.reading() as file:
            position = segment.position_of(offset)
            return next(walk_headers(file, position, segment.size)).header.base_offset
        return segment.base_offset

    def remove_below(self, offset: int) -> list[str]:
        """Remove the rolled segments that end at or below an offset from the list, and rename their
        files for deletion. Returns the paths that the caller must delete later. Raises OSError."""
        segments = self.all
        count = 0
        while count + 1 < len(segments) and segments[count + 1].base_offset <= offset:
            count += 1
        self.all = segments[count:]
        return self._retire(segments[:count])

    def _retire(self, segments: Iterable[Segment]) -> list[str]:
        trash: list[str] = []
        for segment in segments:
            segment.store.retire()
            for path in segment.paths:
                with suppress(FileNotFoundError):  # An index file may be missing.
                    trash.append(self._rename_for_deletion(path))
        return trash

    def _rename_for_deletion(self, path: str) -> str:
        aside = path + DELETED_SUFFIX
        try:
            self._files.rename(path, aside)
        except OSError as error:
            if not is_temporary(error):
                raise
            return path  # A full disk may have no space for the new name, so keep the old one.
        return aside

    def replace(self, done: Replacement, lock: Lock) -> list[str]:
        """Replace old segments with a rewritten one, and return the paths that the caller must
        delete later. ``lock`` is the lock that appends hold. Raises OSError, and ValueError if the
        old segments are no longer in the list."""
        segments = self.all
        first = segments.index(done.replaced[0])
        end = first + len(done.replaced)
        if segments[first:end] != done.replaced:
            raise ValueError("the segments have changed")
        for temporary_path, path in done.companions:
            self._files.rename(temporary_path, path)
        if done.companions:  # An outline must never be durable without its Parquet file.
            self._files.sync_directory(self._folder)
        new = done.segment
        self._files.rename(done.temporary_path, new.store.path)
        self._files.sync_directory(self._folder)
        new.finish()
        with lock:  # An append may have rolled a segment in the meantime.
            self.all = (*segments[:first], new, *self.all[end:])
        trash = []
        for path in self._retire(done.replaced):
            if path.endswith(DELETED_SUFFIX):
                trash.append(path)
            # The rename failed. Delete the file now, because a new segment may reuse its name
            # before the trash is emptied.
            else:
                with suppress(OSError):  # The next start removes the file.
                    self._files.remove(path)
        return trash

    def truncate(self, offset: int, interval: int) -> None:
        """Remove the batch that contains ``offset`` and all later batches, and sync the files and
        the folder (invariant 15). Raises CorruptSegmentError and OSError."""
        kept = [segment for segment in self.all if segment.base_offset < offset] or [self.all[0]]
        if kept[-1].name.is_sealed and kept[-1].tail.next_offset == offset:
            kept.append(self.all[len(kept)])  # Reuse its file, because the disk may be full.
        gone = self.all[len(kept) :]
        self.all = tuple(kept)
        self._remove(gone)
        self._files.sync_directory(self._folder)
        active = self.active
        active.take_plain_name()
        active.store.open_for_writing()
        active.truncate(offset, interval)
        self.roll_if_sealed()

    def roll_if_sealed(self) -> None:
        """Durably begin an active segment if a truncation has left a sealed segment at the end.
        Raises OSError."""
        *kept, last = self.all
        if not isinstance(last, SealedSegment):
            return
        if last.size:
            last.commit_truncation()
            kept.append(last)
        else:
            last.remove()
        self.all = (*kept, self._create_durably(last.tail.next_offset))

    def remove_all(self) -> None:
        """Remove the files of all segments durably, newest first. Raises OSError."""
        self._remove(self.all)

    def _remove(self, segments: Sequence[Segment]) -> None:
        """Remove segments newest first, with a sync after each one. Otherwise a power failure could
        persist only the removal of an older segment, which would leave a gap in the log."""
        for segment in reversed(segments):
            segment.remove()
            self._files.sync_directory(self._folder)

    def restart(self, offset: int) -> None:
        """Replace all segments with an empty one at an offset. Raises OSError."""
        self.remove_all()
        self.all = (self._create_durably(offset),)

    def _create_durably(self, offset: int) -> Segment:
        new = Segment(self._files, self._folder, SegmentName(offset))
        new.create()
        self._files.sync_directory(self._folder)
        return new


def _base(segment: Segment) -> int:
    return segment.base_offset
