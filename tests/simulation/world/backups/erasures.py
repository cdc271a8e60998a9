"""Erases the secrets, and searches every disk and the bucket for them (invariant 54, erasure)."""

import asyncio
import contextvars
from collections.abc import Callable, Iterator
from dataclasses import replace

import grpc

from millstream.v1 import erasure_service_pb2 as pb
from millstream.v1.erasure_service_pb2_grpc import ErasureServiceStub
from millstream_metadata.image import Image
from millstream_server.erasure.planning.backups import UNFINISHED_ROUND
from millstream_server.storage.log.damaged_folder import DAMAGED_SUFFIX
from millstream_server.storage.model.log_key import LogKey
from tests.simulation.world.backups.secrets import ERASURE_QUERY, secrets_in
from tests.simulation.world.channel import SimChannel
from tests.simulation.world.clients import client_process
from tests.simulation.world.plan import Fault
from tests.simulation.world.process import Process
from tests.simulation.world.world import World

_RETRY_S = 0.3
_TIMEOUT_S = 10.0
# The command line sets no deadline for a scan. A slow disk with all leaders needs over ten seconds,
# and a plan may wait 20 s for a backup round.
_SCAN_TIMEOUT_S = 60.0


class Erasures:
    """``faults.py`` calls the method that a fault's kind names. ``strike`` injects other kinds."""

    def __init__(self, world: World, strike: Callable[[Fault], None]) -> None:
        self._world = world
        self._strike = strike
        self._commands: list[asyncio.Task[None]] = []
        # By plan id: the secrets that were acknowledged before its scan, and the number of unclean
        # elections until then.
        self._planned: dict[bytes, tuple[set[bytes], int]] = {}
        # The secrets of the complete erasures.
        self._erased: set[bytes] = set()
        # For each unclean election: the secrets that it brought back into a log.
        self._revived: list[set[bytes]] = []
        # The secrets that each partition's last leader had when it left the partition leaderless.
        self._led: dict[LogKey, set[bytes]] = {}
        self._crashes: list[Fault] = []
        self._last_error = ""
        world.decisions.observers.append(self._image_changed)

    def erase(self, fault: Fault) -> str:
        """An operator erases the secrets of all topics, and retries until the erasure has begun."""
        process = client_process(self._world, f"eraser{len(self._commands) + 1}")
        self._commands.append(process.spawn(self._erase(process)))
        return "the secrets are to be erased"

    def crash_in_erasure(self, fault: Fault) -> str:
        """A broker crashes soon after the next pass of an erasure has begun."""
        self._crashes.append(replace(fault, kind="crash_point"))
        return "a broker will crash in a pass of an erasure"

    def heal(self) -> None:
        """Cancel the crashes that have not happened."""
        self._crashes.clear()

    async def _erase(self, process: Process) -> None:
        world = self._world
        while True:
            address = process.random.choice(world.brokers).address
            channel = SimChannel(world.network, process, address, ())
            try:
                if await self._plan_and_confirm(ErasureServiceStub(channel)):
                    return
            except grpc.RpcError as error:
                self._last_error = error.details()
            finally:
                await channel.close()
            await asyncio.sleep(_RETRY_S)

    async def _plan_and_confirm(self, stub: ErasureServiceStub) -> bool:
        world = self._world
        secrets, elections = world.secrets.acknowledged(), len(self._revived)
        call = stub.PlanErasure(
            pb.PlanErasureRequest(topics=["*"], query=ERASURE_QUERY), timeout=_SCAN_TIMEOUT_S
        )
        plan = [response async for response in call][-1].plan
        if UNFINISHED_ROUND in plan.remaining_places:
            self._last_error = UNFINISHED_ROUND
            return False
        topics = sorted(plan.record_counts)
        selected = {one for one, topic in secrets.items() if topic in topics}
        self._planned[plan.plan_id] = selected, elections
        await stub.Erase(pb.EraseRequest(plan_id=plan.plan_id, topics=topics), timeout=_TIMEOUT_S)
        return True

    def _image_changed(self, before: Image, after: Image) -> None:
        world, old, new = self._world, _passes(before), _passes(after)
        if world.secrets.topics:
            self._note_elections(before, after)
        if self._crashes and new.items() - old.items():
            crash = self._crashes.pop(0)
            world.loop.call_in(0, self._strike, crash, context=contextvars.Context())
        if completed := old.keys() - new.keys():
            for plan_id in completed:
                secrets, elections = self._planned[plan_id]
                self._erased |= secrets.difference(*self._revived[elections:])
                world.count("erasures")
                world.count("erased_events", sum(one.startswith(b"hidden") for one in secrets))
            world.decisions.found += self.violations()

    def _note_elections(self, before: Image, after: Image) -> None:
        """An erasure does not keep its query, so it cannot find the records that the leader lacked
        and that an operator's unclean election brings back after the scan."""
        for topic in after.topics.values():
            for now in topic.partitions:
                key = LogKey(topic.topic_id, now.number)
                if (was := before.partition(*key)) is None or was.leader_id == now.leader_id:
                    continue
                if now.leader_id is None:
                    self._led[key] = self._secrets_of(was.leader_id, key)
                elif now.leader_id not in (*was.isr, *was.elr, *was.last_known_elr):
                    revived = self._secrets_of(now.leader_id, key) - self._led.get(key, set())
                    self._revived.append(revived & self._world.secrets.leader_only)

    def _secrets_of(self, node_id: int, key: LogKey) -> set[bytes]:
        (disk,) = (one.disk for one in self._world.brokers if one.node_id == node_id)
        paths = (path for path in disk.paths() if f"/{key.folder_name}/" in path)
        return {secret for path in paths for secret in secrets_in(path, disk.content(path))}

    def are_complete(self) -> bool:
        """Return True once all requested erasures are complete."""
        have_begun = all(command.done() for command in self._commands)
        return have_begun and not _passes(self._world.decisions.newest)

    def violations(self) -> Iterator[tuple[str, str]]:
        """Yield each file or object that has a secret of a complete erasure."""
        for name, content in self._contents() if self._erased else ():
            if found := secrets_in(name, content) & self._erased:
                yield "erased-record-remains", f"{name} has {sorted(found)[:5]}"

    def _contents(self) -> Iterator[tuple[str, bytes]]:
        yield from self._world.archive.bucket.objects.items()
        for machine in self._world.brokers:
            durable = machine.disk.copy()
            durable.power_loss()
            for disk, when in ((machine.disk, ""), (durable, "after a power failure, ")):
                for path in disk.paths():
                    if f"{DAMAGED_SUFFIX}/" not in path:  # Only an operator deletes these.
                        yield f"{when}{machine.host}:{path}", disk.content(path)

    def __str__(self) -> str:
        """Describe the unfinished erasures, for a failure report."""
        pending = self._world.decisions.newest.backups.pending_erasures()
        return " ".join(f"erasures: {pending}; last error: {self._last_error}".split())


def _passes(image: Image) -> dict[bytes, int]:
    return {one.erasure_id: one.pass_number for one in image.backups.pending_erasures()}
