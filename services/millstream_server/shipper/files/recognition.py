"""Decides what each file without a position is: a continuation, a copy, or new content.

The decision is made for all logs together, because a rotation may leave a file under any name and
in another folder. pm2, for example, copies ``api.log`` to ``api__2026-01-05.log``, and truncates
the original:

1. While the original is intact, the new file only repeats it, and has to wait.
2. After the truncation, the content is *sought*. The file that has its head and its last mark takes
   over its position, and the remaining lines are sent from there.
3. The original is now a file without a position that resembles nothing, so it gets a new one.

If the original stays intact instead, a file with a rotated name or a compressed one is skipped as a
copy. Any other file is a separate log that has the same lines, and is sent.
"""

import os
import re
from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from enum import Enum, auto
from functools import cached_property
from typing import NamedTuple

from millstream_server.logs.entries.encodings import is_binary
from millstream_server.shipper.files.content import (
    FileContent,
    FileId,
    id_of,
    version_of,
)
from millstream_server.shipper.files.context import ShipContext
from millstream_server.shipper.files.continuation import (
    COPY_AGE_NS_MAX,
    Continuation,
    continuation_in,
    mark_in_shortened,
)
from millstream_server.shipper.files.dating import has_times_before
from millstream_server.shipper.files.discovery import (
    FileListing,
    ListedFile,
    PatternMatch,
)
from millstream_server.shipper.files.head_index import HeadIndex
from millstream_server.shipper.files.kinship import Kinship, kinship_of
from millstream_server.shipper.files.names import without_compression
from millstream_server.shipper.files.positions import MARK_BYTES
from millstream_server.shipper.files.rotation import RotatedLog
from millstream_server.shipper.files.rotation_rules import ROTATION_S, SUBSTANTIAL_BYTES
from millstream_server.shipper.files.source import ContentChanged, FileSource

# logrotate's `renamecopy` and Logback give a file this suffix while they copy or compress it.
_TEMPORARY = re.compile(r"\d*\.tmp$")
_TEMPORARY_S = 60.0


@dataclass
class LookalikeWait:
    """A file that repeats another one waits, in case that it is about to take that file's place."""

    # The size of the other file when this one appeared. A copy grows until it has this size.
    original_bytes: int
    since_s: float


class _FileVerdict(Enum):
    # The file now has a position.
    ADOPTED = auto()
    # The next scan examines the file again.
    UNDECIDED = auto()
    # The file is examined again when it changes.
    IGNORED = auto()


class _KnownSource(NamedTuple):
    log: RotatedLog
    source: FileSource


class _Choice(NamedTuple):
    known: _KnownSource
    continuation: Continuation


class _UnknownFile(NamedTuple):
    # The log among whose files it was found.
    log: RotatedLog
    file: ListedFile
    content: FileContent
    head: bytes
    # True if a rotation may still be writing it.
    is_recent: bool


class FileRecognizer:
    """Examines the files of one listing, after every log has located its own."""

    def __init__(
        self,
        context: ShipContext,
        logs: Sequence[RotatedLog],
        listing: FileListing,
        waits: dict[FileId, LookalikeWait],
        now_s: float,
    ) -> None:
        #: The argument ``waits`` for the next scan.
        self.waits: dict[FileId, LookalikeWait] = {}
        self._earlier_waits = waits
        self._context = context
        # A log with a live file goes first, because the others may consist of its rotated files.
        self._logs = sorted(logs, key=lambda log: not log.is_watched)
        self._listing = listing
        self._now_s = now_s
        self._examined: set[str] = set()

    def run(self) -> None:
        """Move the positions of sought contents, and give new positions to new contents."""
        self._seek()
        for log in self._logs:
            files = log.list_files(self._listing)
            if log.is_settled:
                self._adopt(log, files)
            self._examined.update(file.path for file in files)

    @cached_property
    def _known(self) -> HeadIndex[_KnownSource]:
        index: HeadIndex[_KnownSource] = HeadIndex()
        for log in self._logs:
            for source in log.sources:
                index.add([source.position.head, *source.marks], _KnownSource(log, source))
        return index

    @cached_property
    def _live_names(self) -> set[str]:
        return {os.path.basename(log.live_path) for log in self._logs if log.is_watched}

    @cached_property
    def _shipped_live_paths(self) -> set[str]:
        return {log.live_path for log in self._logs if log.sources}

    # ---- sought content

    def _seek(self) -> None:
        sought = [
            _KnownSource(log, source)
            for log in self._logs
            for source in log.sought
            if log.is_settled
        ]
        if not sought:
            return
        choices: list[_Choice] = []
        for file in self._candidates(sought):
            # If a log has selected the file, its examination reports the error.
            with suppress(OSError), closing(FileContent(file.path)) as content:
                if id_of(content.status()) != id_of(file.status):
                    continue
                choices += self._continuations(file, content)
        # The further a content was read, the surer is its recognition.
        choices.sort(key=lambda choice: choice.continuation.rank, reverse=True)
        for known, continuation in choices:
            is_claimed = id_of(continuation.file.status) in self._context.claimed
            if known.source.file_id is None and not is_claimed:
                known.log.resume(known.source, continuation.file, continuation.marks)

    def _candidates(self, sought: list[_KnownSource]) -> Iterator[ListedFile]:
        """Yield the files that may hold a sought content, each log's oldest first."""
        logs = dict.fromkeys(known.log for known in sought)
        files = {file.path: file for log in logs for file in log.list_files(self._listing)}
        modified_ns = min(known.source.position.version.modified_ns for known in sought)
        for file in self._listing.near([log.live_path for log in logs]):
            if file.status.st_mtime_ns >= modified_ns - COPY_AGE_NS_MAX:
                files.setdefault(file.path, file)
        for file in files.values():
            if file.status.st_size and id_of(file.status) not in self._context.claimed:
                yield file

    def _continuations(self, file: ListedFile, content: FileContent) -> Iterator[_Choice]:
        """Yield the sought contents that a file could continue."""
        sought = [
            known
            for known in self._known.like(content.read(0, MARK_BYTES))
            if known.source in known.log.sought and known.log.is_settled
        ]
        if sought and not self._is_being_compressed(file, content):
            for known in sought:
                if continuation := self._continuation(known, file, content):
                    yield _Choice(known, continuation)

    def _continuation(
        self, known: _KnownSource, file: ListedFile, content: FileContent
    ) -> Continuation | None:
        has_just_left = known.source.position.missing_since_s is None
        kinship = self._kinship(known, file)
        return continuation_in(known.source, file, content, kinship, has_just_left=has_just_left)

    def _kinship(self, known: _KnownSource, file: ListedFile) -> Kinship:
        paths = known.log.live_path, known.source.position.path
        kinship = kinship_of(file, paths, self._live_names, self._listing)
        if kinship is Kinship.UNRELATED and file.path in self._shipped_live_paths:
            return Kinship.OTHER_LOG
        return kinship

    # ---- the remaining files

    def _adopt(self, log: RotatedLog, files: list[ListedFile]) -> None:
        ignored = log.ignored
        log.ignored = {}
        for file in files:
            is_claimed = id_of(file.status) in self._context.claimed
            if is_claimed or not file.status.st_size or file.path in self._examined:
                continue
            version = version_of(file.status)
            try:
                if (
                    ignored.get(file.path) == version
                    or self._open(log, file) is _FileVerdict.IGNORED
                ):
                    log.ignored[file.path] = version
            except FileNotFoundError, ContentChanged:
                log.is_stale = True
                return
            except OSError as error:
                if log.match_of(file):
                    self._context.report.fail(f"cannot read {file.path}: {error.strerror}")
        log.handle_missing(self._now_s)

    def _open(self, log: RotatedLog, file: ListedFile) -> _FileVerdict:
        match = log.match_of(file)
        if match is None and all(source.file_id for source in log.sources):
            return _FileVerdict.IGNORED
        if self._is_temporary(file):
            return _FileVerdict.UNDECIDED
        with closing(FileContent(file.path)) as content:
            if id_of(content.status()) != id_of(file.status):
                raise ContentChanged
            if self._is_being_compressed(file, content):
                return _FileVerdict.UNDECIDED
            head = content.read(0, MARK_BYTES)
            return self._examine(
                _UnknownFile(log, file, content, head, self._is_recent(file)), match
            )

    def _examine(self, unknown: _UnknownFile, match: PatternMatch | None) -> _FileVerdict:
        log = unknown.log
        file = unknown.file
        content = unknown.content
        head = unknown.head
        relatives = self._known.like(head)
        present = [known for known in relatives if known.source.file_id is not None]
        missing = [known for known in relatives if known.source.file_id is None]
        # A related content may be about to claim this file.
        if not all(known.log.is_settled for known in relatives):
            raise ContentChanged
        if match is None:
            return self._as_returned(unknown, missing) or _FileVerdict.IGNORED
        if not (head or content.corruption):
            return _FileVerdict.IGNORED
        if is_binary(head):
            is_named = match.pattern == match.name
            report = self._context.report.fail if is_named else self._context.report.warn
            report(f"skipped {file.path}, because it is binary, not text")
            return _FileVerdict.IGNORED
        verdict = (
            self._as_replacement(unknown, present)
            or self._as_copy_in_log(unknown)
            or self._as_copy_elsewhere(unknown, present)
            or self._as_returned(unknown, missing)
            or self._as_shortened(unknown)
        )
        if verdict:
            return verdict
        # An original that was truncated since the listing no longer resembles its copy.
        log.verify_live_file()
        for known in present:
            if known.source.position.path == known.log.live_path:
                known.log.verify(known.source)
        if log.is_stale or any(known.log.is_stale for known in present):
            raise ContentChanged
        source = log.add(file, match, content)
        self._known.add([source.position.head], _KnownSource(log, source))
        return _FileVerdict.ADOPTED

    def _as_replacement(
        self, unknown: _UnknownFile, present: list[_KnownSource]
    ) -> _FileVerdict | None:
        """Recognize the successor of a file that was deleted, and that is still open."""
        file = unknown.file
        content = unknown.content
        for known in present:
            deleted = known.source.content
            if deleted is None or deleted.status().st_nlink:
                continue
            # Its times may be in the lines that are still unread.
            is_timed = has_times_before(deleted, deleted.size())
            known.source.position.is_distinctive |= is_timed
            continuation = self._continuation(known, file, content)
            if continuation is None:
                continue
            # The writer may still append to the deleted file, so the position moves only later.
            if content.is_start_of(deleted):
                known.source.was_copied = True
                return _FileVerdict.IGNORED
            may_have_grown = is_timed or self._kinship(known, file) is Kinship.SAME_PATH
            if may_have_grown and deleted.is_start_of(content):
                known.log.resume(known.source, file, continuation.marks)
                return _FileVerdict.ADOPTED
        return None

    def _as_copy_in_log(self, unknown: _UnknownFile) -> _FileVerdict | None:
        """Recognize a copy of the live file, or a compressed file next to its original."""
        log = unknown.log
        file = unknown.file
        content = unknown.content
        for path in (without_compression(file.path), log.live_path):
            other = self._listing.file_at(path)
            if path == file.path or other is None or not unknown.head:
                continue
            if not (other.match or id_of(other.status) in self._context.claimed):
                continue
            with suppress(PermissionError), closing(FileContent(path)) as original:
                if not content.is_start_of(original):
                    continue
                if unknown.is_recent:
                    return _FileVerdict.UNDECIDED
                if path != log.live_path or _is_surely_copy(content, original):
                    return _skip(unknown, path)
        return None

    def _as_copy_elsewhere(
        self, unknown: _UnknownFile, present: list[_KnownSource]
    ) -> _FileVerdict | None:
        """Recognize a copy of any file that has a position."""
        file = unknown.file
        content = unknown.content
        for known in present:
            position = known.source.position
            kinship = self._kinship(known, file)
            # Without a live file, dated files are the logs of separate runs.
            has_live_file = os.path.basename(known.log.live_path) in self._live_names
            is_rotation = kinship >= Kinship.ROTATED_ELSEWHERE and has_live_file
            if kinship is Kinship.OTHER_LOG or not (is_rotation or position.is_distinctive):
                continue
            if not (is_rotation or content.is_compressed or self._context.follow):
                continue
            with known.log.opened(known.source) as original:
                is_packed = content.is_compressed and (
                    not original.is_compressed or kinship >= Kinship.ROTATED_ELSEWHERE
                )
                if (is_rotation or is_packed) and content.is_start_of(original):
                    if unknown.is_recent:
                        return _FileVerdict.UNDECIDED
                    is_same_file = _plain_name(file.path) == _plain_name(position.path)
                    if (is_rotation and is_same_file) or _is_surely_copy(content, original):
                        return _skip(unknown, position.path)
                elif self._awaits_rotation(unknown, original):
                    return _FileVerdict.UNDECIDED
        return None

    def _as_returned(
        self, unknown: _UnknownFile, missing: list[_KnownSource]
    ) -> _FileVerdict | None:
        """Recognize a content that was missing, as when its file system was not mounted."""
        for known in sorted(missing, key=lambda known: -known.source.marks[-1].offset):
            if continuation := self._continuation(known, unknown.file, unknown.content):
                known.log.resume(known.source, unknown.file, continuation.marks)
                return _FileVerdict.ADOPTED
        return None

    def _as_shortened(self, unknown: _UnknownFile) -> _FileVerdict | None:
        """Recognize a file whose first lines were removed."""
        for source in unknown.log.sources:
            position = source.position
            if position.path != unknown.file.path or position.missing_since_s is not None:
                continue
            if mark := mark_in_shortened(source, unknown.content):
                unknown.log.resume_shortened(source, unknown.file, mark)
                return _FileVerdict.ADOPTED
        return None

    def _awaits_rotation(self, unknown: _UnknownFile, original: FileContent) -> bool:
        """Return True if a file repeats another one, which may be truncated or replaced soon."""
        content = unknown.content
        if not self._context.follow or content.is_compressed or original.is_compressed:
            return False
        common_bytes = min(content.size(), original.size())
        if content.before(common_bytes) != original.before(common_bytes):
            return False
        if not has_times_before(content, common_bytes):
            return False
        wait = self._wait_of(unknown.file, original.size())
        if unknown.is_recent and content.size() < wait.original_bytes:
            wait.since_s = self._now_s
        return abs(self._now_s - wait.since_s) < ROTATION_S

    def _is_temporary(self, file: ListedFile) -> bool:
        """Return True for a file such as ``app.log.tmp``, until it has outlasted any rotation."""
        name = os.path.basename(file.path)
        live_name = _TEMPORARY.sub("", name)
        if not self._context.follow or live_name == name or live_name not in self._live_names:
            return False
        return abs(self._now_s - self._wait_of(file, 0).since_s) < _TEMPORARY_S

    def _wait_of(self, file: ListedFile, original_bytes: int) -> LookalikeWait:
        """Continue a file's wait, or begin one."""
        file_id = id_of(file.status)
        wait = self._earlier_waits.get(file_id) or LookalikeWait(original_bytes, self._now_s)
        return self.waits.setdefault(file_id, wait)

    def _is_recent(self, file: ListedFile) -> bool:
        return self._context.follow and abs(self._now_s - file.status.st_mtime) < ROTATION_S

    def _is_being_compressed(self, file: ListedFile, content: FileContent) -> bool:
        if not self._is_recent(file):
            return False
        original = without_compression(file.path)
        has_original = original != file.path and os.path.exists(original)
        return has_original or (content.is_compressed and content.is_corrupt())


def _skip(copy: _UnknownFile, original_path: str) -> _FileVerdict:
    copy.log.note_copy(copy.file, original_path)
    return _FileVerdict.IGNORED


def _is_surely_copy(start: FileContent, original: FileContent) -> bool:
    """Return True if it is no coincidence that one content is the start of another."""
    size = start.size()
    if has_times_before(start, size):
        return True
    return size >= SUBSTANTIAL_BYTES and original.reaches(size + 1)


def _plain_name(path: str) -> str:
    return without_compression(os.path.basename(path))
