"""Runs the tasks of policies in a worker, with the schemas of their records."""

from collections.abc import Callable, Sequence
from functools import partial

from msgspec import msgpack

from millstream_metadata.schemas import SchemaRegistry
from millstream_server.policies.rewriting.messages import (
    RewriteOutcome,
    RewriteRequest,
    RewriteResult,
    RewriteTask,
    RewriteWorkers,
)
from millstream_server.schemas.decoding.registry import RegistryNeeded
from millstream_server.schemas.decoding.supply import supplied

_decode_outcome = msgpack.Decoder(RewriteOutcome).decode


class Rewriter:
    """The broker's side of a worker."""

    def __init__(self, workers: RewriteWorkers, registry: Callable[[], SchemaRegistry]) -> None:
        """``registry`` returns that of the node's image, which has every schema that is in use."""
        self._workers = workers
        self._registry = registry

    async def rewrite(self, requests: Sequence[RewriteRequest]) -> list[RewriteResult]:
        """Return the result of each request. Raises ServiceError if the worker fails."""
        return (await supplied(partial(self._attempt, requests), self._registry())).results

    async def _attempt(
        self, requests: Sequence[RewriteRequest], revision: int, registry: bytes
    ) -> RewriteOutcome:
        task = msgpack.encode(RewriteTask(requests, revision, registry))
        outcome = _decode_outcome(await self._workers.submit(task))
        if outcome.needs_registry:
            raise RegistryNeeded
        return outcome
