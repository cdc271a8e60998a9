"""Decides whether a follower copies its leader's segment, waits for it, or does the work itself. No
I/O.

Followers roll their segments where the leader does, so a segment of the leader usually covers whole
segments of the follower. It may cover several, because a follower also rolls by itself, and because
the leader merges its segments.
"""

from collections.abc import Sequence
from enum import Enum
from typing import NamedTuple

from millstream_server.storage.model.seal_plan import RewriteKind

# The pause before the next question is this fraction of the time that a follower has waited.
_PAUSE_PARTS = 4


class OwnSegment(NamedTuple):
    """A segment of the follower."""

    base_offset: int
    end_offset: int
    is_sealed: bool


class Step(Enum):
    """The next step of a follower whose leader has a sealed segment."""

    COPY = "copy"
    # The leader's segment ends where the follower's active segment ends.
    ROLL = "roll"
    WAIT = "wait"
    # The leader's segment begins or ends within one of the follower's.
    REWRITE = "rewrite"


def step_for(offered: range, own: Sequence[OwnSegment], settled_end: int) -> Step:
    """Compare the offsets of a leader's segment with all segments of the follower, which may
    replace only those that end at or below ``settled_end``."""
    active = own[-1]
    covered = [segment for segment in own if segment.base_offset in offered]
    if not covered or covered[0].base_offset != offered.start:
        return Step.REWRITE
    if offered.stop > active.end_offset:
        return Step.WAIT
    if covered[-1].end_offset != offered.stop:
        return Step.REWRITE
    if covered[-1] is active:
        return Step.ROLL
    if offered.stop > settled_end or (len(covered) == 1 and covered[0].is_sealed):
        return Step.WAIT
    return Step.COPY


class _Wait(NamedTuple):
    # The wait is for the segments that begin below this offset.
    end_offset: int
    began_ms: int
    retry_ms: int


class CopyWaits:
    """The time for which one log has waited for its leader's files. Times are monotonic."""

    __slots__ = ("_by_kind",)

    def __init__(self) -> None:
        self._by_kind: dict[RewriteKind, _Wait] = {}

    def delays(self, kind: RewriteKind, now_ms: int) -> bool:
        """Return True if it is too early to ask the leader again."""
        return kind in self._by_kind and now_ms < self._by_kind[kind].retry_ms

    def wait(
        self, kind: RewriteKind, offsets: range, now_ms: int, pause_ms: int, patience_ms: int
    ) -> bool:
        """Wait for the segment at the start of ``offsets``, unless ``patience_ms`` has passed.

        All of ``offsets`` share the wait. Otherwise, a follower whose leader never delivers would
        wait again for each segment, and could not keep up.
        """
        wait = self._by_kind.get(kind)
        if wait is None or offsets.start >= wait.end_offset:
            wait = _Wait(offsets.stop, now_ms, now_ms)
        waited_ms = now_ms - wait.began_ms
        if waited_ms >= patience_ms:
            return False
        retry_ms = now_ms + max(pause_ms, waited_ms // _PAUSE_PARTS)
        self._by_kind[kind] = wait._replace(retry_ms=min(retry_ms, wait.began_ms + patience_ms))
        return True

    def note_copy(self, kind: RewriteKind) -> None:
        """Forget a wait, because the leader has delivered. Its next file gets the full time."""
        self._by_kind.pop(kind, None)
