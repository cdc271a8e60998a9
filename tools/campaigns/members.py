"""Runs many members of a group in one process, and tracks the records that each receives."""

import asyncio
import time
from dataclasses import dataclass, field
from itertools import pairwise

from millstream import AsyncConsumer, MillstreamError, RebalanceListener, TopicPartition


@dataclass
class Partition:
    """The records that members received from one partition."""

    offsets: set[int] = field(default_factory=set)
    # The time and member of each delivery, and when each member was assigned the partition.
    deliveries: list[tuple[float, str]] = field(default_factory=list)
    assigned_at: dict[str, float] = field(default_factory=dict)
    owned_twice: int = 0

    def take(self, member: str, offsets: list[int]) -> None:
        """Note that a member received records."""
        now_s = time.monotonic()
        if self.deliveries:
            at_s, other = self.deliveries[-1]
            self.owned_twice += other != member and self.assigned_at.get(member, 0.0) < at_s
        self.deliveries.append((now_s, member))
        self.offsets.update(offsets)

    def longest_gap_s(self, begin_s: float, end_s: float) -> float:
        """Return the longest gap between consecutive deliveries to the same member in a period."""
        inside = [one for one in self.deliveries if begin_s <= one[0] <= end_s]
        return max((b[0] - a[0] for a, b in pairwise(inside) if a[1] == b[1]), default=0.0)


class Members:
    """A group that reads one topic."""

    def __init__(self, bootstrap: str, topic: str, group: str) -> None:
        self._bootstrap = bootstrap
        self._topic = topic
        self._group = group
        self._started = 0
        self.running: dict[str, asyncio.Task[None]] = {}
        self.partitions: dict[int, Partition] = {}
        # Each member's partitions according to its rebalance callbacks, and the time of the last
        # change.
        self.owned: dict[str, set[int]] = {}
        self.changed_at_s = 0.0

    def of(self, number: int) -> Partition:
        """Return the state of a partition."""
        return self.partitions.setdefault(number, Partition())

    def join(self) -> str:
        """Start a member; returns its name."""
        self._started += 1
        name = f"member-{self._started}"
        self.owned[name] = set()
        self.running[name] = asyncio.create_task(self._read(name))
        return name

    async def leave(self, name: str) -> None:
        """Stop a member, which closes its consumer."""
        task = self.running.pop(name)
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)

    async def close(self) -> None:
        """Stop all members."""
        await asyncio.gather(*map(self.leave, list(self.running)))

    async def until_settled(self, partitions: int, limit_s: float = 60.0) -> None:
        """Wait until all partitions are assigned and evenly spread over the members."""
        async with asyncio.timeout(limit_s):
            while not self._settled(partitions):  # noqa: ASYNC110 - polls a cluster
                await asyncio.sleep(0.002)

    def _settled(self, partitions: int) -> bool:
        counts = [len(self.owned[name]) for name in self.running]
        return sum(counts) == partitions and max(counts) - min(counts) <= 1

    async def _read(self, name: str) -> None:
        members = self

        class Listener(RebalanceListener):
            def on_assign(self, partitions: list[TopicPartition]) -> None:
                now_s = members.changed_at_s = time.monotonic()
                for place in partitions:
                    members.of(place.partition).assigned_at[name] = now_s
                    members.owned[name].add(place.partition)

            def on_revoke(self, partitions: list[TopicPartition]) -> None:
                members.changed_at_s = time.monotonic()
                members.owned[name] -= {place.partition for place in partitions}

            on_lost = on_revoke

        consumer = AsyncConsumer(
            bootstrap_servers=self._bootstrap,
            group_id=self._group,
            auto_offset_reset="earliest",
            auto_commit_interval_ms=500,
            session_timeout_ms=10_000,
        )
        consumer.subscribe([self._topic], listener=Listener())
        try:
            while True:
                try:
                    taken = await consumer.getmany(timeout_ms=1_000)
                except MillstreamError:
                    await asyncio.sleep(0.1)
                    continue
                for place, records in taken.items():
                    self.of(place.partition).take(name, [record.offset for record in records])
        finally:
            await consumer.close()
            self.owned.pop(name, None)
