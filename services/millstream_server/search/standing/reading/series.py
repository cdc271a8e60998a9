"""The windows of one standing query. No I/O."""

from collections.abc import Sequence
from itertools import chain

from millstream_server.runtime.rpc.access import Access
from millstream_server.runtime.text.code_spans import as_code
from millstream_server.search.standing.reading.reader import QueryReader
from millstream_server.search.standing.windows.grid import BucketGrid
from millstream_server.search.standing.windows.model import (
    Key,
    LineRef,
    QueryWindow,
    StandingQuery,
    WindowGap,
)

_NOT_STARTED = WindowGap("loading", "the lines of this period have not been read")
_CUT = WindowGap(
    "cut",
    "there are too many groups, so the smallest were dropped; group by a field with fewer values, "
    "or narrow the query",
)


class StandingSeries:
    """The results so far. A window that has not changed returns the same ``groups`` object."""

    def __init__(self, query: StandingQuery, access: Access) -> None:
        self.query = query
        self.access = access
        self.grid = BucketGrid(query)
        #: None before the first round, and if the query is invalid.
        self.reader: QueryReader | None = None
        #: The gaps of every window, such as a missing topic.
        self.problems: Sequence[WindowGap] = (_NOT_STARTED,)
        self.retention_warnings: list[str] = []
        self.permission_warnings: list[str] = []

    @property
    def warnings(self) -> list[str]:
        """Sentences that explain why the query may not count the lines that its author meant."""
        return self._warnings_since(self.reader.start_ms) if self.reader else []

    def window_warnings(self, end_ms: int) -> list[str]:
        """Like ``warnings``, without the unreadable records that only earlier windows have."""
        return self._warnings_since(self.grid.window_start_ms(end_ms))

    def _warnings_since(self, start_ms: int) -> list[str]:
        if self.reader is None:
            return []
        return self.reader.warnings(start_ms) + self.retention_warnings + self.permission_warnings

    @property
    def topics(self) -> set[str]:
        """The topics that are read."""
        partitions = self.reader.coverage.partitions if self.reader else ()
        return {each.place.topic for each in partitions}

    @property
    def rejection(self) -> str:
        """Why a partition rejects new lines, or an empty string if all accept them."""
        for partition in self.reader.coverage.cursors if self.reader else ():
            if partition.log is not None and partition.log.rejection:
                return f"{as_code(partition.name)} rejects new lines: {partition.log.rejection}"
        return ""

    @property
    def is_cut(self) -> bool:
        """True if some time bucket has dropped groups."""
        return self.reader is not None and self.reader.buckets.is_cut

    def shows_mistake(self, warning: str) -> bool:
        """True if a warning concerns the query, such as a misspelt field, and not some lines."""
        if self.reader is None or warning in self.permission_warnings:
            return False
        return not self.reader.is_about_lines(warning)

    def window(self, end_ms: int) -> QueryWindow:
        """Return the window that ends at a multiple of the query's step."""
        return self.between(self.grid.window_start_ms(end_ms), end_ms)

    def lookback(self, end_ms: int) -> QueryWindow:
        """Like ``window``, with the length ``lookback_ms``."""
        return self.between(self.grid.lookback_start_ms(end_ms), end_ms)

    def is_loading(self, end_ms: int) -> bool:
        """True if a window waits for stored lines. This is much cheaper than ``window``."""
        start_ms = self.grid.window_start_ms(end_ms)
        gaps = self.problems if self.reader is None else self.reader.coverage.gaps(start_ms, end_ms)
        return any(gap.kind == "loading" for gap in gaps)

    def newest_lines(self, window: QueryWindow, key: Key) -> list[LineRef]:
        """Return the newest few lines of a group, the newest first."""
        reader = self.reader
        if reader is None:
            return []
        lines = []
        for time_ms, index, offset in reader.buckets.newest(window.start_ms, window.end_ms, key):
            place = reader.coverage.partitions[index].place
            lines.append(LineRef(time_ms, place.topic, place.topic_id, place.number, offset))
        return lines

    def reset(self) -> None:
        """Forget all results, and abandon the pending scans."""
        if self.reader is not None:
            self.reader.is_active = False
        self.reader = None
        self.problems = (_NOT_STARTED,)

    def filled_buckets(self) -> list[QueryWindow]:
        """Return a window for each time bucket that has lines, the oldest first. The query's step
        must be its window, so that all buckets have the same width."""
        starts_ms = self.reader.buckets.starts_ms if self.reader else ()
        return [self.window(start_ms + self.query.window_ms) for start_ms in starts_ms]

    def between(self, start_ms: int, end_ms: int) -> QueryWindow:
        """Return the lines between two borders of time buckets."""
        reader = self.reader
        if reader is None:
            return QueryWindow(start_ms, end_ms, {}, tuple(self.problems))
        if end_ms < reader.buckets.tiers[-1].start_ms:
            return QueryWindow(start_ms, end_ms, {}, (_NOT_STARTED,))
        groups, is_cut = reader.buckets.groups(start_ms, end_ms)
        gaps: dict[str, WindowGap] = {}
        for gap in chain(self.problems, reader.coverage.gaps(start_ms, end_ms), [_CUT] * is_cut):
            gaps.setdefault(gap.kind, gap)
        shortfall = ""
        if self.retention_warnings:
            shortfall = "the window is longer than the `retention.ms` of one of its topics"
        elif reader.unreadable.has_any(start_ms, end_ms):
            shortfall = "some records of the window cannot be decoded"
        return QueryWindow(
            start_ms, end_ms, groups, tuple(gaps.values()), reader.has_overlaps, shortfall
        )
