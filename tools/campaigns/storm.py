"""``make campaign NAME=storm``: tests a group whose members constantly join and leave while
coordinators fail.

MEMBERS members read PARTITIONS partitions, first undisturbed. Then, for SECONDS, a member joins or
leaves every second and a coordinator is killed every ten seconds. No partition may have two owners,
and no record may be skipped. The ``pause`` figures are the longest time that a partition delivered
no records while it stayed with one member, before and during the storm.

Finally, for each group size in SIZES, it measures how long a rebalance takes after a member joins
or leaves.
"""

import asyncio
import os
import random
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from millstream import Admin, AsyncProducer, NewTopic
from millstream_server.local_cluster import LocalCluster
from tools.campaigns.members import Members
from tools.figures import integer, print_result, progress

_TOPIC = "storm"
_PEACE_S = 15.0
_KILL_EVERY_S = 10
_RECORDS_PER_S = 10
_CHANGES = 10


def _quantiles(values: list[float]) -> dict[str, int]:
    ordered = sorted(values)
    last = len(ordered) - 1
    return {"p50": round(1000 * ordered[last // 2]), "p99": round(1000 * ordered[last])}


class Storm:
    """One cluster with its writer and its group."""

    def __init__(self, cluster: LocalCluster, partitions: int) -> None:
        self._cluster = cluster
        self._partitions = partitions
        self._sent = [0] * partitions
        self._random = random.Random(integer("SEED", 1))

    async def _write(self) -> None:
        """Write a record to each partition several times per second."""
        async with AsyncProducer(
            bootstrap_servers=self._cluster.bootstrap_servers, linger_ms=5
        ) as producer:
            while True:
                for number in range(self._partitions):
                    await producer.send(_TOPIC, b"x", partition=number)
                    self._sent[number] += 1
                await asyncio.sleep(1 / _RECORDS_PER_S)

    async def run(self, size: int, seconds: int) -> dict[str, Any]:
        """Run the storm and return its results."""
        members = Members(self._cluster.bootstrap_servers, _TOPIC, "storm")
        writing = asyncio.create_task(self._write())
        for _ in range(size):
            members.join()
        await members.until_settled(self._partitions)
        await asyncio.sleep(2)
        peace_s = time.monotonic()
        await asyncio.sleep(_PEACE_S)
        storm_s = time.monotonic()
        kills = await self._blow(members, size, seconds)
        end_s = time.monotonic()
        writing.cancel()
        await asyncio.gather(writing, return_exceptions=True)
        await members.until_settled(self._partitions)
        async with asyncio.timeout(60):
            while self._missing(members):  # noqa: ASYNC110 - polls a cluster
                await asyncio.sleep(0.1)
        await members.close()
        parts = members.partitions.values()
        peace = [part.longest_gap_s(peace_s, storm_s) for part in parts]
        storm = [part.longest_gap_s(storm_s, end_s) for part in parts]
        return {
            "records": sum(self._sent),
            "coordinators_killed": kills,
            "owned_twice": sum(part.owned_twice for part in parts),
            "pause_in_peace_ms": round(1000 * max(peace)),
            "pause_in_storm_ms": round(1000 * max(storm)),
        }

    def _missing(self, members: Members) -> int:
        return sum(
            count - len(members.of(number).offsets) for number, count in enumerate(self._sent)
        )

    async def _blow(self, members: Members, size: int, seconds: int) -> int:
        coordinators = self._cluster.plan.with_role("coordinator")
        kills = 0
        leaving = []
        for second in range(1, seconds + 1):
            await asyncio.sleep(1)
            if len(members.running) > size or self._random.random() < 0.5:
                name = self._random.choice(list(members.running))
                leaving.append(asyncio.create_task(members.leave(name)))
            else:
                members.join()
            if second % _KILL_EVERY_S == _KILL_EVERY_S // 2:
                victim = coordinators[kills % len(coordinators)].name
                kills += 1
                await asyncio.to_thread(self._cluster.kill, victim)
                progress(f"{second} s: {victim} killed, {len(members.running)} members")
                await asyncio.sleep(0.5)
                await asyncio.to_thread(self._cluster.restart, victim)
        await asyncio.gather(*leaving)
        return kills

    async def rebalance(self, size: int) -> dict[str, int]:
        """Measure the rebalance times of a group of this size, with two partitions per member."""
        topic, partitions = f"of-{size}", 2 * size
        with Admin(bootstrap_servers=self._cluster.bootstrap_servers) as admin:
            admin.create_topics([NewTopic(topic, partitions)])
        members = Members(self._cluster.bootstrap_servers, topic, f"size-{size}")
        for _ in range(size):
            members.join()
        await members.until_settled(partitions)
        took_s = []
        for number in range(_CHANGES):
            await asyncio.sleep(0.5)
            began_s = time.monotonic()
            if number % 2:
                await members.leave(next(iter(members.running)))
            else:
                members.join()
            await members.until_settled(partitions)
            took_s.append(members.changed_at_s - began_s)
        await members.close()
        progress(f"{size} members: {_quantiles(took_s)}")
        return _quantiles(took_s)


async def _run(cluster: LocalCluster) -> dict[str, Any]:
    partitions = integer("PARTITIONS", 48)
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic(_TOPIC, partitions)])
    storm = Storm(cluster, partitions)
    found = await storm.run(integer("MEMBERS", 50), integer("SECONDS", 60))
    progress(str(found))
    sizes = map(int, os.environ.get("SIZES", "3 50 300").split())
    return {**found, "rebalance_ms": {size: await storm.rebalance(size) for size in sizes}}


def main() -> int:
    with tempfile.TemporaryDirectory(prefix="millstream-storm-") as folder:
        cluster = LocalCluster.create(Path(folder))
        try:
            cluster.start()
            found = asyncio.run(_run(cluster))
        finally:
            cluster.kill_all()
    print_result(found)
    return 1 if found["owned_twice"] else 0


if __name__ == "__main__":
    sys.exit(main())
