"""Determines the append times that retention and compaction use for the segments of one log.

The timeline corrects the times around the jumps that the cluster knows. A time can still be in the
future if an older release or another cluster has stored it. Waiting for that time would also retain
every later segment. Such a record therefore counts as appended at the earlier of two times: when
this broker first saw it, or when a later segment was appended (invariant 36, clocks).
"""

from collections.abc import Callable, Sequence

import structlog

from millstream_metadata.clock.timeline import Timeline
from millstream_server.storage.model.config import LogConfig
from millstream_server.storage.model.retention import last_append_ms
from millstream_server.storage.segment.segment import Segment

_log = structlog.get_logger()
# The maximum number of later segments that are examined to date one segment.
_LOOK_AHEAD = 64


class AppendTimes:
    """The effective append times of one log's segments.

    The writer thread and the compaction thread both use this class. Its methods return
    wall-clock times that are never later than ``now``. They raise CorruptSegmentError and
    OSError.
    """

    def __init__(self, path: str, log_offsets: Callable[[], range]) -> None:
        """``log_offsets`` returns the range of offsets that the log currently contains."""
        self._path = path
        self._log_offsets = log_offsets
        # Pairs of (log end offset, time when it was seen), ascending. They are not persisted, so
        # the times are later after a restart.
        self._seen: tuple[tuple[int, int], ...] = ()
        self._warned = False

    def forget(self) -> None:
        """Discard the observed times after a truncation, because new records may reuse the
        offsets."""
        self._seen = ()

    def first_ms(self, segment: Segment, config: LogConfig, now: Timeline) -> int:
        """Return the time of the first append to a non-empty segment."""
        now_ms = now.wall_ms
        stored_ms = now.corrected(segment.load_first_append_ms())
        if stored_ms <= now_ms:
            return stored_ms
        return self._seen_ms(segment.base_offset, stored_ms, config, now)

    def last_ms(
        self, rolled: Sequence[Segment], number: int, config: LogConfig, now: Timeline
    ) -> int:
        """Return the time of the last append to a rolled segment, and load that segment's
        timestamps."""
        segment = rolled[number]
        segment.load_times(segment.tail.next_offset)
        now_ms = now.wall_ms
        last_ms = now.corrected(segment.append_timestamp_ms)
        if now.is_certain(segment.append_timestamp_ms):
            return last_ms
        if last_ms > now_ms:
            last_ms = self._seen_ms(segment.tail.next_offset - 1, last_ms, config, now)
        for later in rolled[number + 1 : number + 1 + _LOOK_AHEAD]:
            later.load_times(later.tail.next_offset)
            if later.size and now.is_certain(later.append_timestamp_ms):
                times = (now.corrected(later.append_timestamp_ms), later.max_timestamp_ms)
                return min(last_ms, last_append_ms(*times, config, now_ms))
        return last_ms

    def _seen_ms(self, offset: int, stored_ms: int, config: LogConfig, now: Timeline) -> int:
        now_ms = now.wall_ms
        if stored_ms > now_ms + config.timestamp_ahead_ms_max and not self._warned:
            self._warned = True
            _log.warning(
                "a log has append times in the future: a broker's clock is or was wrong",
                path=self._path,
                append_timestamp_ms=stored_ms,
            )
        offsets = self._log_offsets()
        seen = [(end, ms) for end, ms in self._seen if end > offsets.start and ms <= now_ms]
        for end_offset, seen_ms in seen:
            if offset < end_offset:
                return min(now.corrected(seen_ms), now_ms)
        self._seen = (*seen, (offsets.stop, now_ms))
        return now_ms
