"""Runs the producers and the consumer group of ``make faults`` on one topic, and checks their
history."""

import asyncio
import contextlib
import time
from collections import Counter
from pathlib import Path
from typing import Any

from millstream import (
    AsyncAdmin,
    MillstreamError,
    NewTopic,
    OffsetSpec,
    TopicAlreadyExistsError,
    TopicPartition,
)
from tests.checker.clients.notes import Notes, read_notes
from tests.checker.history import Outcome
from tests.checker.judge import judge
from tools.campaigns.faults.fleet import Fleet

_TOPIC, _GROUP = "records", "readers"
_PARTITIONS = [TopicPartition(_TOPIC, number) for number in range(3)]
_TOPICS_OPTION = f"{_TOPIC}/{len(_PARTITIONS)}"
_REPLICAS = 3
_RATE = 80
_PATIENCE_S = 180
_POLL_S = 0.5
_SHOWN = 20


class RecordLoad:
    """Two idempotent producers, a group of two members, and an observer of its committed offsets.
    Its waits raise TimeoutError."""

    def __init__(self, folder: Path, servers: str) -> None:
        #: The anomalies and other failures, after ``judge``.
        self.problems: list[str] = []
        self.figures: dict[str, Any] = {}
        self._fleet = Fleet(folder, servers)
        self._admin = AsyncAdmin(bootstrap_servers=servers)
        self._committed: dict[TopicPartition, int] = {}
        self._observing: asyncio.Task[None] | None = None

    async def begin(self) -> None:
        """Create the topic, start the clients, and wait until the group has committed records."""
        await self._admin.start()
        with contextlib.suppress(TopicAlreadyExistsError):
            await self._admin.create_topics([NewTopic(_TOPIC, len(_PARTITIONS), _REPLICAS)])
        writing = {"acks": "all", "patience": str(_PATIENCE_S * 1000), "rate": str(_RATE)}
        for number in (1, 2):
            self._fleet.start(f"writer-{number}", "writer", topics=_TOPICS_OPTION, **writing)
            self._fleet.start(f"member-{number}", "member", topics=_TOPICS_OPTION, group=_GROUP)
        self._observing = asyncio.create_task(self._observe())
        await asyncio.to_thread(self._fleet.wait_noted, "writer")
        await asyncio.to_thread(self._fleet.wait_noted, "member")
        await self.until_flowing()

    async def until_flowing(self) -> None:
        """Wait until the group has committed new records in every partition."""
        ends = await self._end_offsets()
        await self._until_committed({place: end + 1 for place, end in ends.items()})

    async def end(self) -> None:
        """Stop the producers, let the group catch up, and read the whole topic once more."""
        fleet = self._fleet
        self._check_clients()
        stuck = await asyncio.to_thread(fleet.end, "writer", _PATIENCE_S + 30)
        await self._until_committed(await self._end_offsets())
        stuck += await asyncio.to_thread(fleet.end, "member", _PATIENCE_S)
        self.problems += [f"{name} did not exit and had to be killed" for name in stuck]
        fleet.start("final-1", "final", topics=_TOPICS_OPTION)
        await asyncio.to_thread(fleet.wait, "final-1", 2 * _PATIENCE_S)
        if fleet.exit_code("final-1") != 0:
            self.problems.append(fleet.obituary("final-1"))

    async def close(self) -> None:
        """Kill the clients."""
        self._fleet.kill_all()
        if self._observing is not None:
            self._observing.cancel()
            await asyncio.gather(self._observing, return_exceptions=True)
        await self._admin.close()

    def judge(self) -> None:
        """Check the notes of all clients, and leave the results in ``problems`` and ``figures``."""
        history = read_notes(self._fleet.notes).history
        anomalies = judge(history)
        self.problems += [str(anomaly)[:400] for anomaly in anomalies[:_SHOWN]]
        outcomes = Counter(send.outcome for send in history.sends)
        self.figures = {
            "acknowledged": outcomes[Outcome.OK],
            "unknown": outcomes[Outcome.INFO] + outcomes[Outcome.OPEN],
            "failed": outcomes[Outcome.FAIL],
            "committed_offsets_checked": len(history.commits),
            "anomalies": dict(Counter(anomaly.name for anomaly in anomalies)),
        }

    async def _observe(self) -> None:
        """Note the stored offsets. The members read them only in a rebalance, so their next commit
        could hide an offset that went back."""
        notes = Notes(self._fleet.folder / "notes" / "observer.notes")
        while True:
            begun_ns = time.monotonic_ns()
            with contextlib.suppress(MillstreamError):
                for place, position in (await self._admin.list_group_offsets(_GROUP)).items():
                    notes.note("c", begun_ns, place.topic, place.partition, position.offset)
                    self._committed[place] = position.offset
                notes.flush()
            await asyncio.sleep(_POLL_S)

    async def _end_offsets(self) -> dict[TopicPartition, int]:
        latest = dict.fromkeys(_PARTITIONS, OffsetSpec.latest())
        async with asyncio.timeout(_PATIENCE_S):
            while True:
                with contextlib.suppress(MillstreamError):
                    ends = await self._admin.list_offsets(latest)
                    return {place: end.offset or 0 for place, end in ends.items()}
                await asyncio.sleep(_POLL_S)

    async def _until_committed(self, goal: dict[TopicPartition, int]) -> None:
        deadline_s = time.monotonic() + _PATIENCE_S
        while any(self._committed.get(place, 0) < offset for place, offset in goal.items()):
            if time.monotonic() >= deadline_s:
                self._check_clients()
                raise TimeoutError(f"the group has committed {self._committed}, but not {goal}")
            await asyncio.sleep(0.1)

    def _check_clients(self) -> None:
        for name in self._fleet.names("writer", "member"):
            if self._fleet.exit_code(name):
                raise RuntimeError(self._fleet.obituary(name))
