"""The leader's view of its followers: their log end offsets and their lag.

No I/O. Times are monotonic milliseconds. A replica's *effective end offset* is the offset that
counts for the high watermark: its synced end offset in fsync mode, and otherwise its written end
offset (invariant 10, the high watermark).
"""

from collections.abc import Iterable, Mapping

NO_END = -1
NO_EPOCH = -1
_NEVER = 1 << 63


class FollowerProgress:
    """The progress of one follower in one leader epoch.

    A follower is caught up as of a given time if it has every record that the leader had at that
    time. The leader learns this later, when a report reaches the leader's end offset at the time of
    an earlier report. Kafka uses the previous report, since a follower fetches again only after it
    has received a response. Here, reports arrive while batches are in flight, so a follower that is
    only a round trip behind might never reach the end offset of the previous report. The leader
    therefore keeps an older end offset until the follower reaches it.
    """

    __slots__ = (
        "_earlier",
        "_latest",
        "begun_at",
        "caught_up_ms",
        "caught_up_once",
        "connected",
        "end_offset",
        "node_epoch",
        "start_offset",
        "synced_end_offset",
    )

    def __init__(self, now_ms: int) -> None:
        # The node epoch of the last report, or 0 before the first report.
        self.node_epoch = 0
        # The partition epoch that the follower knew when it began to replicate.
        self.begun_at = NO_EPOCH
        self.end_offset = NO_END
        self.synced_end_offset = NO_END
        # The follower's log start offset, or None before its first report.
        self.start_offset: int | None = None
        # When the follower was last known to be caught up. Initially, when the leader first
        # checked.
        self.caught_up_ms = now_ms
        # Whether the follower's session is replicating the partition, and whether the follower has
        # caught up during that session.
        self.connected = False
        self.caught_up_once = False
        # The leader's end offset and the time of the last report, and the same pair for an earlier
        # report whose end offset the follower has not reached yet.
        self._latest = self._earlier = (_NEVER, 0)

    def counting_end(self, fsync: bool) -> int:
        """Return the effective end offset, or ``NO_END`` before the first report."""
        return self.synced_end_offset if fsync else self.end_offset

    def disconnect(self) -> None:
        """Record that the follower has stopped replicating. It may be far behind when it returns,
        even if it was caught up."""
        self.connected = self.caught_up_once = False
        self._latest = self._earlier = (_NEVER, 0)

    def compare(self, end: int, leader_end: int, now_ms: int) -> None:
        """After a report, record whether and when the follower was caught up."""
        now = (leader_end, now_ms)
        if end >= leader_end:
            self.caught_up_ms = now_ms
            self.caught_up_once = True
            self._earlier = now
        elif end >= self._latest[0]:
            self._caught_up(self._latest[1])
            self._earlier = now
        elif end >= self._earlier[0]:
            self._caught_up(self._earlier[1])
            self._earlier = self._latest
        elif self._earlier[0] == _NEVER:
            self._earlier = now
        self._latest = now

    def look(self, end: int, leader_end: int, now_ms: int) -> None:
        """Mark an idle follower as caught up. Call this periodically, because a follower that has
        all records sends no reports."""
        if self.connected and end >= leader_end:
            self._caught_up(now_ms)

    def _caught_up(self, at_ms: int) -> None:
        self.caught_up_ms = max(self.caught_up_ms, at_ms)
        self.caught_up_once = True

    def lag_ms(self, end: int, leader_end: int, now_ms: int) -> int:
        """Return how long the follower has been behind, or 0 if it is at the leader's end
        offset."""
        return 0 if end >= leader_end else max(0, now_ms - self.caught_up_ms)


class Followers:
    """The followers of one partition under one leader epoch, by node id."""

    __slots__ = ("_by_id", "_fsync", "ends", "looked_ms")

    def __init__(self) -> None:
        self._by_id: dict[int, FollowerProgress] = {}
        self._fsync = True
        # The effective end offsets of the followers. The leader adds its own.
        self.ends: dict[int, int] = {}
        # When the leader first checked the followers.
        self.looked_ms: int | None = None

    def clear(self) -> None:
        """Forget all progress when the leader epoch changes (invariant 9, durable epochs)."""
        self._by_id.clear()
        self.ends.clear()
        self.looked_ms = None

    def count_synced(self, fsync: bool) -> None:
        """Use synced end offsets from now on if ``fsync`` is true, and written ones otherwise."""
        if fsync != self._fsync:
            self._fsync = fsync
            self.ends = {
                node_id: follower.counting_end(fsync) for node_id, follower in self._by_id.items()
            }

    def report(
        self,
        node_id: int,
        node_epoch: int,
        begun_at: int,
        end_offset: int,
        synced_end_offset: int,
        leader_end: int,
        now_ms: int,
    ) -> None:
        """Record a follower's report. ``begun_at`` is the partition epoch at which its round began.
        The offsets may be lower than the previous ones, because the follower may have lost records
        in a restart."""
        follower = self._by_id.get(node_id)
        if follower is None:
            follower = self._by_id[node_id] = FollowerProgress(now_ms)
        if node_epoch != follower.node_epoch:
            follower.disconnect()
            follower.node_epoch = node_epoch
            # The restarted node reports this offset again.
            follower.start_offset = None
        follower.begun_at = begun_at
        follower.end_offset = end_offset
        follower.synced_end_offset = synced_end_offset
        follower.connected = True
        end = self.ends[node_id] = synced_end_offset if self._fsync else end_offset
        follower.compare(end, leader_end, now_ms)

    def synced_ends(self) -> dict[int, int]:
        """Return the synced end offset of each follower, or ``NO_END`` before its first report."""
        return {node_id: follower.synced_end_offset for node_id, follower in self._by_id.items()}

    def begins_at(self, node_id: int, start_offset: int) -> None:
        """Record the log start offset that a follower has reported."""
        follower = self._by_id.get(node_id)
        if follower is not None:
            follower.start_offset = start_offset

    def has_deleted(self, node_id: int, offset: int) -> bool:
        """Return True if a follower has reported a log start offset above ``offset``."""
        follower = self._by_id.get(node_id)
        return follower is not None and (follower.start_offset or 0) > offset

    def still_have(self, node_ids: Iterable[int], offset: int) -> list[int]:
        """Return the followers in ``node_ids`` that may still have records below ``offset``."""
        return [node_id for node_id in node_ids if self._may_have(self._by_id.get(node_id), offset)]

    @staticmethod
    def _may_have(follower: FollowerProgress | None, offset: int) -> bool:
        if follower is None or not follower.node_epoch:
            return True  # The follower has not reported in this epoch.
        return follower.start_offset is not None and follower.start_offset < offset

    def left(self, node_id: int) -> None:
        """Record that a follower has stopped replicating for now."""
        follower = self._by_id.get(node_id)
        if follower is not None:
            follower.disconnect()

    def look(self, node_ids: Iterable[int], leader_end: int, now_ms: int) -> None:
        """Update the lag of the followers, for ``Partition.look_at_followers``."""
        if self.looked_ms is None:
            self.looked_ms = now_ms
        for node_id in node_ids:
            follower = self._by_id.get(node_id)
            if follower is None:
                self._by_id[node_id] = FollowerProgress(now_ms)
            else:
                follower.look(follower.counting_end(self._fsync), leader_end, now_ms)

    def lag_ms(self, node_id: int, leader_end: int, now_ms: int) -> int:
        """Return how long a follower has been behind, or 0 if it has not been checked yet."""
        follower = self._by_id.get(node_id)
        if follower is None:
            return 0
        return follower.lag_ms(follower.counting_end(self._fsync), leader_end, now_ms)

    def node_epoch(self, node_id: int) -> int:
        """Return the node epoch of a follower's last report, or 0 if it has not reported."""
        follower = self._by_id.get(node_id)
        return follower.node_epoch if follower is not None else 0

    def begun_at(self, node_id: int) -> int:
        """Return the partition epoch that a follower knew when it began to replicate, or
        ``NO_EPOCH`` if it has not begun."""
        follower = self._by_id.get(node_id)
        return follower.begun_at if follower is not None else NO_EPOCH

    def is_known(self, node_id: int, eligible: Mapping[int, int]) -> bool:
        """Return True if the follower is eligible, and has reported in this leader epoch with its
        current node epoch."""
        return node_id in eligible and self.node_epoch(node_id) == eligible[node_id]

    def about_to_join(
        self,
        outsiders: Iterable[int],
        eligible: Mapping[int, int],
        leader_end: int,
        now_ms: int,
        lag_ms_max: int,
    ) -> frozenset[int]:
        """Return the followers outside the ISR that are so close to the leader that they should
        join the ISR soon."""
        return frozenset(
            node_id
            for node_id in outsiders
            if (follower := self._by_id.get(node_id)) is not None
            and follower.caught_up_once
            and self.is_known(node_id, eligible)
            and self.lag_ms(node_id, leader_end, now_ms) <= lag_ms_max
        )
