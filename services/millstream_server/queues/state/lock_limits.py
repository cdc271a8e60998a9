"""Decides how many more records of a partition a member may lock.

If share.partition.max.record.locks is set, it limits all members together, as in Kafka. With any
such limit, the members that come first can prefetch all of it, and a new member gets nothing. So by
default, each member instead has a limit that falls as the partition's locks fill up (after
Choudhury and Hahne, "Dynamic Queue Length Thresholds for Shared-Memory Packet Switches", 1998).
One member can lock about 3,500 records, 200 members 200 each, and 1,000 members 50 each.
"""

from typing import NamedTuple

from millstream_server.queues.state.settings import LOCKS_CAPACITY, LOCKS_MAX, QueueSettings

# The limit of a member in a partition without locks. It falls with the square of the free part.
_MEMBER_LOCKS_MAX = 4_000


class LockUsage(NamedTuple):
    """The records of a partition that occupy locks."""

    locked: int
    # They count as locked, so that they cannot accumulate while their topic is unavailable.
    dead: int
    # The part of ``locked`` that the member has.
    own: int

    def free(self, settings: QueueSettings) -> int:
        """Return how many more records the member may lock."""
        free = settings.locks_capacity - self.locked - self.dead
        if settings.has_fixed_locks:
            return max(0, free)
        if free <= 0 or self.dead >= settings.locks_max:
            return 0
        member_max = max(1, _MEMBER_LOCKS_MAX * free**2 // LOCKS_CAPACITY**2)
        return max(0, member_max - self.own)

    def explain(self, settings: QueueSettings) -> str:
        """Describe the limit that leaves the member no free lock, and how to lift it."""
        if self.dead >= settings.locks_max:
            return "failed records wait to be written to the dead-letter topic"
        if settings.has_fixed_locks:
            return f"{LOCKS_MAX} allows only {settings.locks_max:,} locks: raise or unset it"
        return (
            "a worker has used up its share of the partition's locks: let the workers prefetch "
            "less, or add partitions"
        )
