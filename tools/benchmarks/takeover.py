"""``make bench NAME=takeover``: measures how coordinator failover time depends on the number of
stored commits.

COMMITS is an ascending list of levels. The campaign stores commits up to each level in turn, in 64
groups of 100 partitions each, and then kills a coordinator three times. The gap is the longest time
between two commits of a member. "served" is the time until another coordinator serves all of the
groups. The first kill waits SETTLE seconds, to let compaction run.
"""

import asyncio
import os
import random
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

import grpc

from millstream import Admin, NewTopic
from millstream.v1 import group_coordinator_service_pb2 as pb
from millstream.v1 import group_coordinator_service_pb2_grpc as pb_grpc
from tests.waiting import wait_until
from tools.benchmarks.failover import GROUPS, Failover, spread
from tools.figures import integer, print_result, progress

_TOPIC = "committed"
_PARTITIONS = 100
_ROUNDS = 3
_AT_ONCE = 8


class Takeover(Failover):
    """A cluster whose groups store many commits."""

    async def run_levels(self, levels: list[int], settle_s: int) -> dict[str, Any]:
        """The figures of each level."""
        await self.begin()
        with Admin(bootstrap_servers=self.cluster.bootstrap_servers) as admin:
            admin.create_topics([NewTopic(_TOPIC, _PARTITIONS)])
        results: dict[str, Any] = {}
        stored = 0
        for level in levels:
            began_s = time.monotonic()
            await self._commit(level - stored)
            took_s, added, stored = time.monotonic() - began_s, level - stored, level
            await asyncio.sleep(settle_s)
            self.figures.clear()
            for _ in range(_ROUNDS):
                await self.kill_coordinator()
                await asyncio.to_thread(wait_until, self.all_ready)
            results[str(level)] = {
                "commits_per_s": round(added / took_s),
                **{name: spread(values) for name, values in self.figures.items()},
            }
            progress(f"{level} commits: {results[str(level)]}")
        await self.end()
        return results

    async def _commit(self, count: int) -> None:
        """Store ``count`` commits, a hundred per call."""
        channel = grpc.aio.insecure_channel(self.cluster.bootstrap_servers.split(",")[0])
        stub = pb_grpc.GroupCoordinatorServiceStub(channel)
        offsets = [pb.OffsetCommit(topic=_TOPIC, partition=n) for n in range(_PARTITIONS)]
        calls = iter(range(count // _PARTITIONS))

        async def work() -> None:
            for number in calls:
                group = f"{GROUPS[number % len(GROUPS)]}-idle"
                request = pb.CommitOffsetsRequest(group_id=group, offsets=offsets)
                while True:
                    try:
                        answer = await stub.CommitOffsets(request)
                    except grpc.aio.AioRpcError as error:
                        progress(f"retrying: {error.details()}")
                        await asyncio.sleep(random.uniform(0.1, 0.3))
                    else:
                        assert not any(result.error for result in answer.results), answer
                        break

        await asyncio.gather(*(work() for _ in range(_AT_ONCE)))
        await channel.close()


def main() -> int:
    levels = [int(one) for one in os.environ.get("COMMITS", "1000 100000 1000000").split()]
    with tempfile.TemporaryDirectory(prefix="millstream-takeover-") as folder:
        takeover = Takeover(Path(folder))
        try:
            results = asyncio.run(takeover.run_levels(levels, integer("SETTLE", 40)))
        finally:
            takeover.cluster.kill_all()
    print_result({"rounds": _ROUNDS, "levels": results})
    return 0


if __name__ == "__main__":
    sys.exit(main())
