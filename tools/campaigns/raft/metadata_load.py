"""Runs the metadata clients of a campaign, and checks their histories afterwards."""

import asyncio
import random
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import pairwise

from tests.linearizability.checker import SearchTooLong, find_violation
from tests.linearizability.history import Operation, Read
from tools.campaigns.raft.metadata_clients import MetadataClient, Record
from tools.figures import progress

# The process numbers, in the histories, of the clients that read everything at the end.
LAST_READERS = 1000
_WRITES_MIN = 100
_RECOVERY_S = 120.0
_BESIDE_SHOWN = 3000


@dataclass
class Findings:
    """The guarantees that a run violated."""

    wrong: list[str] = field(default_factory=list)
    lost: list[str] = field(default_factory=list)
    violations: list[str] = field(default_factory=list)
    # The number of histories whose linearizability check was too expensive.
    undecided: int = 0

    @property
    def broken(self) -> list[str]:
        """All violated guarantees."""
        return [*self.lost, *self.violations, *self.wrong]


class MetadataLoad:
    """Clients that write and read at random, and a probe that writes continuously."""

    def __init__(self, chance: random.Random, findings: Findings) -> None:
        self.record = Record()
        self._chance = chance
        self._findings = findings
        self._stop = asyncio.Event()
        self._tasks: list[asyncio.Task[None]] = []
        self._clients: list[MetadataClient] = []
        self._workers: list[MetadataClient] = []

    async def begin(self, brokers: Sequence[str], addresses: Sequence[str], workers: int) -> None:
        """Start the probe on the brokers, and the other clients on all nodes."""
        self._keeper = self.client(0, brokers)
        await self.open_generation()
        self._tasks.append(asyncio.create_task(self.client(1, brokers).probe(self._stop)))
        self._workers = [self.client(2 + number, addresses) for number in range(workers)]
        self.spread(addresses)
        self._tasks += [asyncio.create_task(one.run(self._stop)) for one in self._workers]
        await self.until_probed(time.monotonic())

    def spread(self, addresses: Sequence[str]) -> None:
        """Spread the clients over these nodes."""
        for number, worker in enumerate(self._workers):
            turn = number % len(addresses)
            worker.calls.use([*addresses[turn:], *addresses[:turn]])

    def client(self, process: int, addresses: Sequence[str]) -> MetadataClient:
        """Return a new client whose operations become part of the histories."""
        chance = random.Random(self._chance.random())
        client = MetadataClient(process, addresses, self.record, chance)
        self._clients.append(client)
        return client

    async def open_generation(self) -> None:
        """Switch all clients to new registers, because long histories are expensive to check."""
        await self._keeper.open_generation()

    async def until_probed(self, moment: float) -> None:
        """Wait for a write that was acknowledged after this moment. Raises TimeoutError, or the
        error of a client that has failed."""
        try:
            async with asyncio.timeout(_RECOVERY_S):
                while self.record.probed_s <= moment:
                    self.record.probed.clear()
                    await self.record.probed.wait()
        except TimeoutError:
            raise TimeoutError(f"no metadata write succeeded for {_RECOVERY_S:g} s") from None
        finally:
            for task in self._tasks:
                if task.done():
                    task.result()

    def gap_ms(self, begin: float) -> float:
        """Return the longest time between two writes of the probe since this moment."""
        moments = self.record.probe_s
        return 1000 * max(after - before for before, after in pairwise(moments) if after > begin)

    async def end(self) -> None:
        """Let the clients finish their operations."""
        # Otherwise a short campaign on a slow machine would check very few writes.
        while self.record.acknowledged <= _WRITES_MIN and not self.record.wrong:
            await self.until_probed(time.monotonic())
        self._stop.set()
        await asyncio.gather(*self._tasks)

    async def read_everywhere(self, addresses: Sequence[str]) -> None:
        """Read all state from every node, and check that the nodes agree."""
        readers = [self.client(LAST_READERS + n, [one]) for n, one in enumerate(addresses)]
        for reader in readers:
            await reader.read_all()
        # The controller may still change a partition. Its epoch would show that in a second read.
        async with asyncio.timeout(_RECOVERY_S):
            while True:
                told = [await reader.topics() for reader in readers]
                if told[0] == await readers[0].topics():
                    break
        findings = self._findings
        for topics, address in zip(told, addresses, strict=True):
            if topics != told[0]:
                findings.wrong.append(f"{address} reports different topics than the other nodes")
            findings.lost += [f"topic {name}" for name in self.record.kept - topics.keys()]
            findings.lost += [f"deletion of {name}" for name in self.record.deleted & topics.keys()]

    async def close(self) -> None:
        """Cancel the clients, and close their connections."""
        self._stop.set()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await asyncio.gather(*(client.calls.close() for client in self._clients))

    def judge(self) -> None:
        """Check the histories, and add the results to the findings."""
        findings = self._findings
        findings.wrong += self.record.wrong
        for key, operations in self.record.histories.items():
            findings.lost += [f"{key}: {one}" for one in lost_writes(operations)]
            try:
                violation = find_violation(operations)
            except SearchTooLong:
                findings.undecided += 1
                progress(f"{key}: no verdict on {len(operations)} operations")
                continue
            if violation is not None:
                findings.violations.append(f"{key}: {violation}"[:_BESIDE_SHOWN])

    def so_far(self) -> str:
        """Return the numbers of operations, for a progress message."""
        record = self.record
        return f"{record.acknowledged} acknowledged, {record.unknown} unknown, {record.reads} reads"

    def figures(self) -> dict[str, int]:
        """Return the figures for the result line."""
        record, findings = self.record, self._findings
        return {
            "acknowledged": record.acknowledged,
            "acknowledged_on_retry": record.retried,
            "repeated": record.repeated,
            "unknown": record.unknown,
            "reads": record.reads,
            "lost": len(findings.lost),
            "violations": len(findings.violations),
            "undecided": findings.undecided,
            "wrong": len(findings.wrong),
        }


def lost_writes(operations: Sequence[Operation]) -> set[Operation]:
    """Return the acknowledged writes that definitely followed the write whose value the final read
    returned. Unlike the linearizability check, this needs no search."""
    by_value = {one.action.value: one for one in operations if not isinstance(one.action, Read)}
    lost: set[Operation] = set()
    for read in operations:
        if read.process < LAST_READERS or not isinstance(read.action, Read):
            continue
        source = by_value.get(read.action.value)
        if read.action.value is None or source is None or source.end is None:
            continue
        lost.update(
            one
            for one in operations
            if not isinstance(one.action, Read)
            and getattr(one.action, "succeeded", True)
            and one.end is not None
            and source.end < one.call
            and one.end < read.call
        )
    return lost
