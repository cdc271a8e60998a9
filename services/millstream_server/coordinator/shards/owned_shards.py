"""Starts and stops the shards of this node according to the leases in the image.

A lease is valid only after this process has registered with the controller. Until then it belongs
to the node's previous process, whose writes in the same epoch may still be in flight (invariant 28,
shard ownership).
"""

import asyncio
from collections.abc import Callable, Iterator
from typing import Any

import structlog

from millstream_metadata.delta import Delta
from millstream_metadata.image import Image, ShardLease
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.coordinator.shards.config import ShardConfig, ShardKind
from millstream_server.coordinator.shards.runtime import ShardPhase, ShardRuntime
from millstream_server.runtime.identity import NodeIdentity

_log = structlog.get_logger()


class Shards[Runtime: ShardRuntime[Any]]:
    """Runs the shards of one kind that are leased to this node."""

    def __init__(
        self,
        kind: ShardKind,
        config: ShardConfig,
        identity: NodeIdentity,
        start: Callable[[ShardLease], Runtime],
    ) -> None:
        """``start`` creates the runtime for a lease that this node has received."""
        self._kind = kind
        self._config = config
        self._identity = identity
        self._start = start
        self._runtimes: dict[int, Runtime] = {}
        self._closing: set[asyncio.Task[None]] = set()
        self._stopping = False

    def shard(self, image: Image, number: int) -> Runtime:
        """Return a shard. Raises ServiceError NOT_COORDINATOR or COORDINATOR_LOADING."""
        runtime = self._runtimes.get(number)
        if runtime is not None:
            return runtime
        if self._owned_epoch(image, number) is not None and not self._stopping:
            raise ServiceError(Reason.COORDINATOR_LOADING, f"shard {number} is being loaded")
        raise ServiceError(Reason.NOT_COORDINATOR, f"shard {number} belongs to another coordinator")

    def loaded_shard(self, image: Image, number: int) -> Runtime:
        """Like ``shard``, but also raises COORDINATOR_LOADING until the state is complete."""
        runtime = self.shard(image, number)
        if runtime.phase is not ShardPhase.SERVING:
            raise ServiceError(Reason.COORDINATOR_LOADING, f"shard {number} is being loaded")
        return runtime

    def is_serving(self, number: int) -> bool:
        """Return True if this node has loaded the shard and serves it."""
        runtime = self._runtimes.get(number)
        return runtime is not None and runtime.phase is ShardPhase.SERVING

    def serving(self) -> Iterator[Runtime]:
        """Yield the shards that are being served."""
        for runtime in self._runtimes.values():
            if runtime.phase is ShardPhase.SERVING:
                yield runtime

    def count(self) -> tuple[int, int]:
        """Return how many of this node's shards are being served, and how many are loading."""
        served = sum(1 for _ in self.serving())
        return served, len(self._runtimes) - served

    def follow(self, delta: Delta) -> None:
        """Apply a change of the image."""
        leases = self._kind.leases
        if (
            delta.reset
            or self._identity.node_id in delta.changed_node_ids
            or leases(delta.image) != leases(delta.previous)
        ):
            self._follow_leases(delta.image)

    async def drain(self) -> None:
        """Reject new requests, and wait a limited time until all accepted requests are stored."""
        self._stopping = True
        draining = [asyncio.ensure_future(runtime.drain()) for runtime in self._runtimes.values()]
        if draining:
            timeout_s = self._config.stop_timeout_ms / 1000
            _, late = await asyncio.wait(draining, timeout=timeout_s)
            for task in late:
                _log.warning(self._kind.events.stopped_early)
                task.cancel()

    async def close(self) -> None:
        """Release all shards."""
        self._stopping = True
        for number in list(self._runtimes):
            self._release(number)
        if self._closing:
            await asyncio.gather(*self._closing)

    def _follow_leases(self, image: Image) -> None:
        for number, runtime in list(self._runtimes.items()):
            if self._owned_epoch(image, number) != runtime.lease.shard_epoch:
                self._release(number)
        if self._stopping:
            return
        for lease in self._kind.leases(image):
            owned = self._owned_epoch(image, lease.shard) is not None
            if owned and lease.shard not in self._runtimes:
                self._runtimes[lease.shard] = self._start(lease)

    def _owned_epoch(self, image: Image, number: int) -> int | None:
        """Return the epoch of a shard if this node owns it, and None otherwise."""
        node = image.node(self._identity.node_id)
        if node is None or node.fenced or node.incarnation_id != self._identity.incarnation_id:
            return None
        leases = self._kind.leases(image)
        if number >= len(leases) or leases[number].owner_id != node.node_id:
            return None
        return leases[number].shard_epoch

    def _release(self, number: int) -> None:
        runtime = self._runtimes.pop(number)
        _log.info(
            self._kind.events.handed_over, shard=number, shard_epoch=runtime.lease.shard_epoch
        )
        closing = asyncio.ensure_future(runtime.close())
        self._closing.add(closing)
        closing.add_done_callback(self._closing.discard)
