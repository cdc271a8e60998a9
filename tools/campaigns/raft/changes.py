"""``make campaign NAME=quorum-changes``: grows, shrinks and replaces the metadata quorum under load
and faults.

One voter becomes three, then five, then three. One of them changes its address, and each is then
replaced, the last one by a node that reuses a removed id. Metadata nodes are killed or partitioned
during every change, and a change that fails is repeated. Finally, all voters and a broker are
restarted, although no node in the broker's ``controller.quorum.voters`` is left.

Producers, a consumer group and the metadata clients of ``make campaign NAME=raft-kill`` run
throughout. The metadata must be linearizable, no acknowledged record may be lost, duplicated or
reordered, no committed offset may go back, and every voter must have the expected membership after
each change.

SEED selects the faults. The files of a run are kept if it fails.
"""

import asyncio
import random
import shutil
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence
from enum import Enum
from pathlib import Path
from typing import Any

from millstream_server.local_cluster import NodePlan
from millstream_server.local_cluster.supervisor import admin_port_is_ready
from tools.campaigns.faults.proxied import ProxiedCluster
from tools.campaigns.raft.change_faults import ChangeFaults
from tools.campaigns.raft.members import Members
from tools.campaigns.raft.metadata_load import Findings, MetadataLoad
from tools.campaigns.raft.record_load import RecordLoad
from tools.figures import integer, print_result, progress

_SNAPSHOT_ENTRIES = 50
_CLIENTS = 4
_READY_S = 180.0
_CONFIG = {
    "raft.snapshot.entries": _SNAPSHOT_ENTRIES,
    # The metadata clients create many topics, and never write to them.
    "default.replication.factor": 1,
    "log.level": "info",
}


class Step(Enum):
    """One change of the members."""

    ADD = "add"
    ADD_AGAIN = "add with a removed id"
    REMOVE_NEWER = "remove a newer voter"
    REMOVE_OLDEST = "remove the oldest voter"
    MOVE = "move"


STEPS = (
    *[Step.ADD] * 4,
    *[Step.REMOVE_NEWER] * 2,
    Step.MOVE,
    *[Step.ADD, Step.REMOVE_OLDEST] * 2,
    Step.ADD_AGAIN,
    Step.REMOVE_OLDEST,
)


class Campaign:
    """One run on one cluster, which the campaign starts and stops."""

    def __init__(self, folder: Path, seed: int, config: Mapping[str, Any] | None = None) -> None:
        """``config`` has additional settings for all nodes."""
        self._chance = random.Random(seed)
        self._proxied = ProxiedCluster(
            folder / "cluster",
            random.Random(seed),
            metadata=1,
            config={**_CONFIG, **(config or {})},
        )
        self._cluster = self._proxied.cluster
        self.members = Members(self._cluster, self._proxied.behind_proxy)
        self.faults = ChangeFaults(self.members, seed, self._proxied.links)
        self.findings = Findings()
        self.metadata = MetadataLoad(random.Random(self._chance.random()), self.findings)
        self.records = RecordLoad(folder, self._cluster.bootstrap_servers)
        #: The longest time without a metadata write during each change.
        self.gaps_ms: list[float] = []
        self._removed: list[NodePlan] = []

    @property
    def broken(self) -> list[str]:
        """All violated guarantees."""
        return [*self.findings.broken, *self.records.problems]

    async def run(self, steps: Sequence[Step]) -> None:
        """Run the campaign, and leave the results in ``broken``. Raises RuntimeError if a process
        exits or a voter has the wrong membership, and TimeoutError if the cluster is blocked."""
        brokers = [node.address for node in self._cluster.plan.with_role("broker")]
        try:
            await asyncio.to_thread(self._proxied.__enter__)
            await self.records.begin()
            await self.metadata.begin(brokers, self.members.addresses, _CLIENTS)
            for number, step in enumerate(steps, 1):
                told = await self._step(step)
                progress(f"change {number}/{len(steps)} {told}; {self.metadata.so_far()}")
            await self._restart_without_the_first_voters()
            await self.metadata.end()
            await self.records.end()
            await self.metadata.read_everywhere(self.members.addresses)
            self.members.check_running()
        finally:
            await self.metadata.close()
            await self.records.close()
            await self.members.close()
            await asyncio.to_thread(self._cluster.kill_all)
            await asyncio.to_thread(self._proxied.links.close)
        self.metadata.judge()
        self.records.judge()

    async def _step(self, step: Step) -> str:
        members, begin = self.members, time.monotonic()
        # A removed node keeps running during the next change, which it must not disturb.
        removed_earlier = [one for one in self._removed if one in members.running]
        subject = await self._subject(step)
        self.metadata.spread(members.addresses)
        if step in (Step.ADD, Step.ADD_AGAIN):
            change = members.add(subject)
        elif step is Step.MOVE:
            change = members.move(subject)
        else:
            change = members.remove(subject)
            self._removed.append(subject)
        faults = await self.faults.disturb(change, subject)
        await members.check_agreed()
        await self.metadata.until_probed(time.monotonic())
        self.gaps_ms.append(self.metadata.gap_ms(begin))
        for node in removed_earlier:
            await members.stop(node)
        await self.records.until_flowing()
        await self.metadata.open_generation()
        return (
            f"{step.value}, node {subject.node_id}: {', then '.join(faults)}; "
            f"voters {[one.node_id for one in members.voters]}; "
            f"no write for {self.gaps_ms[-1]:.0f} ms"
        )

    async def _subject(self, step: Step) -> NodePlan:
        """Return the node that a step changes, and start it if it is new or moves."""
        members = self.members
        match step:
            case Step.ADD:
                return await members.start_new()
            case Step.ADD_AGAIN:
                return await members.start_new(self._removed[0].node_id)
            case Step.MOVE:
                return await members.start_elsewhere(self._chance.choice(members.voters))
            case Step.REMOVE_NEWER:
                return self._chance.choice(members.voters[1:])
            case Step.REMOVE_OLDEST:
                return members.voters[0]

    async def _restart_without_the_first_voters(self) -> None:
        """Restart the voters from snapshots that cover the last change, and a broker that can find
        them only through its ``voters.json``."""
        members = self.members
        for node in [one for one in members.running if one not in members.voters]:
            await members.stop(node)
        self.metadata.spread(members.addresses)
        await members.check_snapshots(_SNAPSHOT_ENTRIES)
        broker = self._chance.choice(self._cluster.plan.with_role("broker"))
        await asyncio.to_thread(self._cluster.kill, broker.name)
        await asyncio.to_thread(self._cluster.restart, broker.name)
        deadline_s = time.monotonic() + _READY_S
        for node in (*members.voters, broker):
            while not await asyncio.to_thread(admin_port_is_ready, node):
                members.check_running()
                if time.monotonic() >= deadline_s:
                    raise TimeoutError(f"{node.name} is not ready {_READY_S:g} s after its restart")
                await asyncio.sleep(0.1)
        await self.records.until_flowing()

    def figures(self) -> dict[str, Any]:
        """Return the figures for the result line."""
        return {
            "changes": len(self.gaps_ms),
            "voters": [one.node_id for one in self.members.voters],
            "changes_repeated_after": dict(self.members.errors),
            "faults": self.faults.strikes.figures(),
            "metadata": self.metadata.figures(),
            "records": self.records.figures,
            "longest_without_metadata_write_ms": round(max(self.gaps_ms)),
        }


def main() -> int:
    """Return 0 if every guarantee held."""
    seed, begin = integer("SEED", 1), time.monotonic()
    folder = Path(tempfile.mkdtemp(prefix="millstream-quorum-changes-"))
    progress(f"seed {seed}, in {folder}")

    async def run() -> Campaign:
        campaign = Campaign(folder, seed)
        await campaign.run(STEPS)
        return campaign

    campaign = asyncio.run(run())
    for what in campaign.broken:
        progress(what)
    passed = not campaign.broken and not campaign.findings.undecided
    seconds = round(time.monotonic() - begin, 1)
    print_result({"seed": seed, **campaign.figures(), "seconds": seconds, "passed": passed})
    if passed:
        shutil.rmtree(folder)
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
