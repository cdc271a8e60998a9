"""A worker that makes its own calls, and does everything unusual that ``QueueService`` allows."""

import asyncio
from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import count
from typing import Any

from millstream import MillstreamError
from millstream._client import methods
from millstream._client.async_client import AsyncClient
from millstream._client.config import ClientConfig
from millstream.v1 import queue_service_pb2 as pb
from tests.checker.queues.jobs import BROKEN, FATAL, SLOW, attempt_fails, kind_of
from tests.simulation.world.process import Process
from tests.simulation.world.queues.worker import GROUP, Worker

# A retry needs a new lock id, so the client must not make it.
_RECEIVE = replace(methods.RECEIVE, idempotent=False)
_RETRY_S = 0.1
_TIMEOUT_MS = 2_000
_ACKNOWLEDGE_ATTEMPTS = 4
# The share of the calls or deliveries that get each unusual treatment.
_CANCELLED = 0.1
_NOT_ABANDONED = 0.3
_GIVEN_BACK = 0.05
_LATE = 0.04
_FORGOTTEN = 0.02
_DUPLICATED = 0.3


class RawWorker(Worker):
    """Its calls go to any node, which forwards them. It works on many deliveries at once. In a
    schedule with faults, it cancels some calls, and sends outcomes late, twice or never."""

    async def run(self, process: Process) -> None:
        """See ``RestartedProgram``."""
        await _Run(self, process).until_leaving()


class _Run:
    """One run of the worker's program, which is one member of the queue."""

    def __init__(self, worker: RawWorker, process: Process) -> None:
        self._worker = worker
        self._process = process
        self._random = process.random
        self._member_id = worker.program
        world = worker.world
        self._addresses = [machine.address for machine in (*world.brokers, *world.coordinators)]
        self._client = AsyncClient(
            ClientConfig.resolve(None, bootstrap_servers=",".join(self._addresses)),
            clock=process,
            random=process.random,
            # Omit the SDK's user agent, so that nodes forward calls that belong to other nodes.
            open_channel=lambda address, _: worker.open_channel(process, address, ()),
        )

    async def until_leaving(self) -> None:
        self._client.open()
        for lock_id in count(1):
            if self._worker.leaving:
                break
            await self._receive(lock_id)
            await asyncio.sleep(self._random.uniform(0, _RETRY_S))
        await self._send(pb.AcknowledgeRequest(leave=True))

    def _chance(self, share: float) -> bool:
        return self._worker.has_faults and self._random.random() < share

    async def _call(self, method: Any, request: Any) -> Any:
        address = self._random.choice(self._addresses)
        return await self._client.call(method, request, address=address, timeout_ms=_TIMEOUT_MS)

    async def _receive(self, lock_id: int) -> None:
        request = pb.ReceiveRequest(
            group_id=GROUP,
            member_id=self._member_id,
            topics=[self._worker.topic],
            max_records=self._random.choice((1, 5, 50)),
            wait_ms=self._random.choice((100, 1_000)),
            lock_id=lock_id,
        )
        patience_s = self._random.uniform(0, 0.05) if self._chance(_CANCELLED) else None
        try:
            async with asyncio.timeout(patience_s):
                response = await self._call(_RECEIVE, request)
        except MillstreamError, TimeoutError:
            if not self._chance(_NOT_ABANDONED):
                self._process.spawn(self._send(pb.AcknowledgeRequest(abandoned_lock_ids=[lock_id])))
            return
        for delivery in response.deliveries:
            self._work_on(delivery, lock_id, response.lock_duration_ms / 1000)

    def _work_on(self, delivery: pb.Delivery, lock_id: int, lock_s: float) -> None:
        def outcome(kind: Any, offsets: Sequence[int] = (), **more: Any) -> pb.Acknowledgement:
            place = {"topic": delivery.topic, "partition": delivery.partition}
            return pb.Acknowledgement(type=kind, offsets=offsets, lock_id=lock_id, **place, **more)

        if self._chance(_GIVEN_BACK):
            everything = outcome(pb.ACKNOWLEDGE_TYPE_GIVE_BACK, all_locked=True)
            self._process.spawn(self._report([everything], 0))
            return
        by_type: dict[Any, list[int]] = defaultdict(list)
        for record in delivery.records:
            name = record.value_text or record.value.decode()
            if kind_of(name) == FATAL:
                self._worker.die_of_job(self._process)
            else:
                by_type[self._first_outcome(name)].append(record.offset)
        if slow := by_type.pop(pb.ACKNOWLEDGE_TYPE_RENEW, None):
            renewal = outcome(pb.ACKNOWLEDGE_TYPE_RENEW, slow)
            self._process.spawn(self._renew(renewal, outcome(pb.ACKNOWLEDGE_TYPE_ACCEPT, slow)))
        if by_type and not self._chance(_FORGOTTEN):
            delay_ms = self._random.choice((0, 0, 300, 1_500))
            outcomes = [outcome(*one, delay_ms=delay_ms) for one in by_type.items()]
            work_s = lock_s * self._random.uniform(0.9, 2) if self._chance(_LATE) else 0.02
            self._process.spawn(self._report(outcomes, work_s))

    def _first_outcome(self, name: str) -> "pb.AcknowledgeType.ValueType":
        if kind_of(name) == SLOW:
            return pb.ACKNOWLEDGE_TYPE_RENEW
        if kind_of(name) == BROKEN and self._random.random() < 0.3:
            return pb.ACKNOWLEDGE_TYPE_REJECT
        if attempt_fails(name, self._random):
            return pb.ACKNOWLEDGE_TYPE_RELEASE
        return pb.ACKNOWLEDGE_TYPE_ACCEPT

    async def _renew(self, renewal: pb.Acknowledgement, acceptance: pb.Acknowledgement) -> None:
        """Renew locks for a while, and accept the records even if the locks were lost."""
        loop = self._worker.world.loop
        end_s = loop.now + self._worker.slow_job_s(self._process)
        lock_s = self._worker.lock_s
        while loop.now < end_s:
            await asyncio.sleep(lock_s * self._random.uniform(0.2, 0.5))
            if response := await self._send(pb.AcknowledgeRequest(acknowledgements=[renewal])):
                lock_s = response.lock_duration_ms / 1000
        await self._report([acceptance], 0)

    async def _report(self, outcomes: Sequence[pb.Acknowledgement], after_s: float) -> None:
        await asyncio.sleep(after_s)
        await self._send(pb.AcknowledgeRequest(acknowledgements=outcomes))
        if self._chance(_DUPLICATED):
            await asyncio.sleep(self._random.expovariate(2))
            await self._send(pb.AcknowledgeRequest(acknowledgements=outcomes))

    async def _send(self, request: pb.AcknowledgeRequest) -> pb.AcknowledgeResponse | None:
        request.group_id, request.member_id = GROUP, self._member_id
        for _ in range(_ACKNOWLEDGE_ATTEMPTS):
            with suppress(MillstreamError):
                return await self._call(methods.ACKNOWLEDGE, request)
            await asyncio.sleep(_RETRY_S)
        return None
