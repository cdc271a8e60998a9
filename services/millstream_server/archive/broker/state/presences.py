"""Shows in the archive that this broker is running, and watches for copies of its cluster.

A copy of the data folders has the same marker and pointers, but other incarnation ids.
"""

import asyncio
import contextlib
from itertools import count

import msgspec
import structlog

from millstream_metadata.image import Image, NodeState
from millstream_protocol.errors import ServiceError
from millstream_server.archive.broker.monitoring.progress import COPY_ADVICE, ArchiveProgress
from millstream_server.archive.broker.rules.copies import ClusterCopyDetector, Presence
from millstream_server.archive.manifests.names import PRESENCE_FOLDER, root_of
from millstream_server.archive.marker.binding import ArchiveBinding
from millstream_server.archive.store.errors import MissingObjectError, StoreError
from millstream_server.broker.replicas.context import BrokerContext

_log = structlog.get_logger()
_WRITES_PER_GRACE = 8
_PERIOD_MS_MAX = 60_000


class DeletionsSuspendedError(Exception):
    """A copy of the cluster may need the objects. The caller tries again later."""


class PresenceMonitor:
    """Every broker has a presence, so even a partly started copy finds one that it never knew."""

    def __init__(
        self,
        broker: BrokerContext,
        archive: ArchiveBinding,
        progress: ArchiveProgress,
        interval_ms: int,
    ) -> None:
        self._broker = broker
        self._cluster = broker.cluster
        self._archive = archive
        self._progress = progress
        self._interval_ms = interval_ms
        self._grace_ms = max(broker.config.archive.delete_delay_ms, _WRITES_PER_GRACE * interval_ms)
        self._period_ms = min(self._grace_ms // _WRITES_PER_GRACE, _PERIOD_MS_MAX)
        self._observed_ms: int | None = None
        self._observing = asyncio.Lock()
        self.copies = ClusterCopyDetector(self._grace_ms)

    @property
    def _folder(self) -> str:
        return f"{root_of(self._cluster.image)}/{PRESENCE_FOLDER}"

    async def run(self) -> None:
        """Rewrite this broker's presence and read the others, until the task is cancelled."""
        while not self._cluster.in_session():  # noqa: ASYNC110 - a session has no event
            await asyncio.sleep(self._interval_ms / 1000)
        unsubscribe = self._cluster.subscribe(
            lambda delta: self.copies.members.update(_live_names(delta.image))
        )
        try:
            await self._repeat(self._cluster.image.nodes[self._broker.node_id])
        finally:
            unsubscribe()

    async def _repeat(self, node: NodeState) -> None:
        store = self._archive.store
        is_failing = False
        for sequence in count():
            if not self._archive.usable:
                await asyncio.sleep(self._interval_ms / 1000)
                continue
            own = Presence(sequence, self._grace_ms, f"{node.host}:{node.port}")
            reason = ""
            try:
                await store.put(f"{self._folder}/{_name(node)}", msgspec.json.encode(own))
            except StoreError as error:  # A full archive rejects writes, but needs deletions.
                reason = str(error)
            try:
                if self._cluster.in_session():
                    await self._observe(age_ms_max=0)
                    await self._remove_stale()
            except (StoreError, ServiceError) as error:
                reason = str(error)
            if reason and not is_failing:
                _log.warning("cannot check for copies of this cluster", reason=reason)
            is_failing = bool(reason)
            await asyncio.sleep(self._period_ms / 1000)

    async def check_deletion(self, *, at_once: bool) -> None:
        """Raise DeletionsSuspendedError unless a recent observation allows deletions. Also raises
        StoreError and ServiceError."""
        await self._observe(age_ms_max=0 if at_once else 2 * self._period_ms)
        if not self.copies.allow_deletion(at_once=at_once):
            raise DeletionsSuspendedError("a copy of this cluster may be using the archive")

    async def check_erasure(self) -> None:
        """Like ``check_deletion`` at once, but first give each unknown presence the time to prove
        a copy, because deleted segments cannot be published again."""
        await self.check_deletion(at_once=True)
        if not self.copies.are_quiet_for(2 * _PERIOD_MS_MAX):
            raise DeletionsSuspendedError(
                "checking that no copy of this cluster uses the archive, which takes two minutes"
            )

    async def _observe(self, age_ms_max: int) -> None:
        async with self._observing:
            now_ms = self._broker.clock.monotonic_ms()
            age_ms = 0 if self._observed_ms is None else now_ms - self._observed_ms
            if self._observed_ms is not None and age_ms < age_ms_max:
                return
            found = await self._read_others()
            registered = set(map(_name, self._cluster.image.nodes.values()))
            self.copies.observe(found, registered, min(age_ms, 2 * self._period_ms))
            self._observed_ms = now_ms
            self._report(self.copies.running)

    async def _read_others(self) -> dict[str, Presence]:
        store = self._archive.store
        folder = self._folder
        found = {}
        names = {listed.key.removeprefix(f"{folder}/") async for listed in store.objects(folder)}
        if names - _live_names(self._cluster.image):
            await self._cluster.read_barrier()  # A broker may just have registered.
        for name in sorted(names - _live_names(self._cluster.image)):
            with contextlib.suppress(MissingObjectError):
                found[name] = _decode(await store.get(f"{folder}/{name}"))
        return found

    async def _remove_stale(self) -> None:
        keys = [f"{self._folder}/{name}" for name in self.copies.stale]
        if errors := await self._archive.store.delete(keys):
            raise errors[min(errors)]

    def _report(self, address: str) -> None:
        progress = self._progress
        if address and not progress.copy_address:
            _log.error(
                "deletions from the archive are suspended, because a copy of this cluster uses it",
                address=address,
                action=COPY_ADVICE,
            )
        elif progress.copy_address and not address:
            _log.info("no copy of this cluster uses the archive any more")
        progress.copy_address = address


def _name(node: NodeState) -> str:
    return f"{node.node_id}-{node.incarnation_id.hex()}.json"


def _live_names(image: Image) -> set[str]:
    return {_name(node) for node in image.nodes.values() if not node.fenced}


def _decode(data: bytes) -> Presence:
    try:
        return msgspec.json.decode(data, type=Presence)
    except msgspec.DecodeError, UnicodeDecodeError:  # A running writer will replace it.
        return Presence()
