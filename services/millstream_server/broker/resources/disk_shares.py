"""Shares the last free space of a disk among topics, so that a flood cannot take it all. No I/O.

Once space is short, a topic may grow by at most half of the space that still remains. The topic
that grows fastest reaches this bound first, after a third of the space, and the next one after a
third of the rest. Switches share their buffers in this way (Choudhury and Hahne, "Dynamic Queue
Length Thresholds for Shared-Memory Packet Switches", 1998).

The rule uses no rates, because a rejected flood would look quiet. Only freed space ends a
rejection.
"""

from collections.abc import Mapping

_SHARED_PARTS_OF_RESERVE = 8
_SHORT_PERCENT = 9
# A large disk that is shared with other programs is often nearly full, and yet has ample space.
_SHORT_BYTES_MAX = 10 * 1024**3


def short_below_bytes(total_bytes: int) -> int:
    """Return the free space below which the growth of topics is limited."""
    return min(total_bytes * _SHORT_PERCENT // 100, _SHORT_BYTES_MAX)


def tight_below_bytes(total_bytes: int) -> int:
    """Return the free space below which a broker saves space, so that it does not become short."""
    return 2 * short_below_bytes(total_bytes)


def exceeds_share(grown_bytes: int, spare_bytes: int) -> bool:
    """Return True if this growth is too much while ``spare_bytes`` are free above the reserve."""
    return 2 * grown_bytes > spare_bytes


def shared_bytes(spare_bytes: int, reserve_bytes: int) -> int:
    """Return the space from which shares are computed. It has a minimum, so that a quiet topic is
    not rejected because something else has taken the space."""
    return max(spare_bytes, reserve_bytes // _SHARED_PARTS_OF_RESERVE)


class DiskShares:
    """The growth of each topic since space became short, by topic id."""

    def __init__(self) -> None:
        self._grown_bytes: dict[bytes, int] = {}
        # The size from which each topic's growth counts.
        self._base_bytes: dict[bytes, int] = {}
        #: The topics that have used up their share.
        self.exhausted: frozenset[bytes] = frozenset()

    def count(self, topic_id: bytes, size_bytes: int, spare_bytes: int) -> bool:
        """Count an append that leaves ``spare_bytes``. Return True if it has used up the share."""
        grown_bytes = self._grown_bytes[topic_id] = self._grown_bytes.get(topic_id, 0) + size_bytes
        if topic_id in self.exhausted or not exceeds_share(grown_bytes, spare_bytes):
            return False
        self.exhausted |= {topic_id}
        return True

    def has_ample_share(self, topic_id: bytes, size_bytes: int, spare_bytes: int) -> bool:
        """Return True if a topic would be within half of its share after this growth."""
        return not exceeds_share(2 * (self._grown_bytes.get(topic_id, 0) + size_bytes), spare_bytes)

    def note_sizes(self, sizes: Mapping[bytes, int], spare_bytes: int) -> None:
        """Credit topics with the space that retention, trimming and sealing have freed. A topic is
        accepted again once it is within half of its share."""
        self._base_bytes = {
            topic_id: min(size, self._base_bytes.get(topic_id, size - grown_bytes))
            for topic_id, grown_bytes in self._grown_bytes.items()
            if (size := sizes.get(topic_id)) is not None
        }
        self._grown_bytes = {
            topic_id: sizes[topic_id] - base for topic_id, base in self._base_bytes.items()
        }
        self.exhausted = frozenset(
            topic_id
            for topic_id in self.exhausted
            if not self.has_ample_share(topic_id, 0, spare_bytes)
        )
