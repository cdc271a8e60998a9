"""The decisions about a log's rotation. No I/O.

``RotatedLog`` lists, opens and compares the files. It passes what it has found to these functions,
and acts on their results.
"""

from collections.abc import Sequence
from enum import Enum, auto
from pathlib import PurePath
from typing import NamedTuple, Protocol

from millstream_server.shipper.files.names import (
    age_order,
    is_rotated,
    live_name,
    live_path_of,
    rotation_number,
    without_compression,
)
from millstream_server.shipper.files.positions import FilePosition, RotatedLogState

#: The steps of one rotation are at most this far apart.
ROTATION_S = 3.0
#: A line without a line ending is sent, and a deleted file is closed, after this long a silence.
ABANDONED_S = 10.0
#: Without times, this much equal text is more than a banner.
SUBSTANTIAL_BYTES = 4096
# An append changes the modification time before the size, by up to this long.
_APPEND_S = 0.2
# The position of missing content is kept, in case that its file system returns.
_MISSING_S_MAX = 24 * 3600
_MISSING_COUNT_MAX = 100


class Content(Protocol):
    """A content of the log, as ``FileSource`` knows it without using its file."""

    position: FilePosition

    @property
    def is_new(self) -> bool:
        """True if nothing was read yet."""


# ---- known content


def is_inode_reused(position: FilePosition, path: str, *, has_changed: bool) -> bool:
    """Return True if a file that is not open has only inherited the inode of a position's file.
    Compressing never keeps the inode."""
    return has_changed and _is_compressed(path) != _is_compressed(position.path)


def may_claim(
    position: FilePosition, offset: int, path: str, live_path: str, *, has_changed: bool
) -> bool:
    """Return True if equal bytes up to ``offset`` would show that the file with a position's inode
    still holds its content. A few lines without times do so only under a name of this log."""
    if position.is_distinctive or offset >= SUBSTANTIAL_BYTES or not has_changed:
        return True
    may_be_rotated = position.path in (path, live_path) or rotation_number(path) > 0
    return may_be_rotated and live_name(PurePath(path).name) == PurePath(live_path).name


def may_be_appending(doubted_s: float, now_s: float, *, follow: bool) -> bool:
    """Return True if a file that has looked rewritten since ``doubted_s`` may still grow."""
    return follow and abs(now_s - doubted_s) < _APPEND_S


def is_abandoned(quiet_s: float, *, has_unread: bool) -> bool:
    """Return True if the writer of a deleted file is assumed to have finished."""
    return not has_unread and quiet_s >= ABANDONED_S


# ---- unknown files


def watch_start_ns(state: RotatedLogState, live_modified_ns: int | None) -> int | None:
    """Return the time since which a log is watched, or None if it has had no file yet."""
    if state.watched_since_ns is not None:
        return state.watched_since_ns
    times = [position.version.modified_ns for position in state.positions]
    return max(times) if times else live_modified_ns


def was_live_while_watched(
    state: RotatedLogState, path: str, modified_ns: int, live_path: str
) -> bool:
    """Return True if a rotated file was written after the first run, and so must be sent."""
    is_elsewhere = live_path_of(path) != live_path
    if is_elsewhere and modified_ns < (state.watched_since_ns or 0):
        return False
    return modified_ns > state.history_ns


def insertion_index(contents: Sequence[Content], path: str, live_path: str) -> int:
    """Return the place of a new file among the contents, oldest first. A newly found rotated file
    is older than a live file that is still unread."""
    index = len(contents)
    order = age_order(path, live_path)
    while index:
        last = contents[index - 1]
        if not last.is_new or age_order(last.position.path, live_path) <= order:
            break
        index -= 1
    return index


def predecessor[Found: Content](contents: Sequence[Found], modified_ns: int) -> Found | None:
    """Return the content that was written last before a new file."""
    older = [each for each in reversed(contents) if _modified_ns(each) <= modified_ns]
    return max(older, key=_modified_ns, default=None)


class NewFile(NamedTuple):
    """A file that is about to get a position."""

    path: str
    pattern: str
    is_named_by_link: bool


class Continuity(Enum):
    """Whether files may have come and gone unseen between two contents."""

    UNBROKEN = auto()
    #: It is a possible gap unless a copy of the earlier content is found.
    DOUBTFUL = auto()
    #: It is a possible gap, because the earlier content was already given up.
    BROKEN = auto()


def continuity(
    previous: FilePosition, file: NewFile, live_path: str, *, is_watched: bool, awake_s: float
) -> Continuity:
    """Judge a new file whose predecessor has no file any more. ``awake_s`` is the time since the
    first scan of this run, or since the first one after a stall."""
    # A rotated file may have waited for its compression since the stall.
    has_stalled = awake_s <= 2 * ROTATION_S
    if not is_rotated(file.path):
        is_doubtful = awake_s == 0 and previous.path == live_path
    elif is_watched:
        is_doubtful = has_stalled or not file.is_named_by_link
    else:
        is_doubtful = has_stalled and previous.pattern == file.pattern
    if previous.missing_since_s is None:
        return Continuity.DOUBTFUL if is_doubtful else Continuity.UNBROKEN
    is_broken = has_stalled and is_watched and is_rotated(file.path)
    return Continuity.BROKEN if is_broken else Continuity.UNBROKEN


# ---- missing content


class Loss(Enum):
    """What to report about a content for which no copy was found."""

    NONE = auto()
    #: Unread lines were dropped to free disk space.
    RELEASED = auto()
    #: Unread lines were seen.
    CERTAIN = auto()
    #: The live file may have grown after the last scan.
    POSSIBLE = auto()
    #: The content is complete, but later files may have come and gone.
    UNSEEN_FILES = auto()


def loss_of(
    position: FilePosition,
    offset: int,
    live_path: str,
    *,
    has_unread: bool,
    was_released: bool,
    was_copied: bool,
) -> Loss:
    """Judge a content that was read up to ``offset``, and then given up."""
    if has_unread and (_is_compressed(position.path) or position.version.size > offset):
        return Loss.RELEASED if was_released else Loss.CERTAIN
    if position.path == live_path and not position.is_displaced:
        return Loss.POSSIBLE
    return Loss.UNSEEN_FILES if position.may_precede_gap and not was_copied else Loss.NONE


def may_forget(position: FilePosition, now_s: float, newer_count: int) -> bool:
    """Return True if the position of missing content has expired. ``newer_count`` is the number of
    later contents that are missing too."""
    missing_s = now_s - (position.missing_since_s or now_s)
    return missing_s > _MISSING_S_MAX or newer_count >= _MISSING_COUNT_MAX


def _is_compressed(path: str) -> bool:
    return without_compression(path) != path


def _modified_ns(content: Content) -> int:
    return content.position.version.modified_ns
