"""Passes the requests of transactional Kafka producers to the coordinator on this node.

All transactions of such a producer have the same epoch. A request that runs after the client's
retry has succeeded would therefore affect the next transaction. So a request is never forwarded,
never waits for a new session, and never runs after a later request with its transactional id.
"""

import asyncio
from functools import partial
from typing import Any
from weakref import WeakValueDictionary

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.cluster.coordinators import coordinator_of, retry_while
from millstream_server.cluster.fresh_images import FreshImages
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.cluster.transactions.coordinators import LocalTransactions
from millstream_server.cluster.transactions.ids import check_transactional_id, unknown_id
from millstream_server.cluster.transactions.shards import (
    ensure_transaction_shards,
    image_with_shards,
)

# How long a request waits for a shard that is being created or loaded.
_WAIT_S = {Reason.COORDINATOR_LOADING: 5.0}
_CREATION_TIMEOUT_MS = 5_000


class LocalCoordinator:
    """This node's transaction coordinator. ``calls`` is None if the node lacks that role."""

    def __init__(
        self, plane: MetadataPlane, images: FreshImages, calls: LocalTransactions | None
    ) -> None:
        self._plane = plane
        self._images = images
        self._calls = calls
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def call(self, method: str, transactional_id: str, request: Any) -> Any:
        """Serve a method of `TransactionCoordinatorService`. Raises ServiceError, with the reason
        NOT_COORDINATOR unless this node has a session and owns the id's shard."""
        check_transactional_id(transactional_id)
        attempt = partial(self._attempt, method, transactional_id, request)
        async with self._locks.setdefault(transactional_id, asyncio.Lock()):
            return await retry_while(attempt, _WAIT_S)

    async def _attempt(self, method: str, transactional_id: str, request: Any) -> Any:
        if not self._plane.in_touch():
            raise ServiceError(Reason.NOT_COORDINATOR, "this node has no session")
        if method == "InitProducer":
            await ensure_transaction_shards(self._plane, _CREATION_TIMEOUT_MS)
        elif await image_with_shards(self._plane) is None:
            raise unknown_id(transactional_id, from_producer=True)
        if self._calls is None:
            raise ServiceError(Reason.NOT_COORDINATOR, "this node is not a coordinator")
        _, owner = coordinator_of(self._plane.image, transactional_id)
        if owner.node_id != self._calls.node_id:
            # The node that answered FindCoordinator may have had a newer image.
            await self._images.catch_up()
        return await self._calls.answer(method, request)
