"""Runs the tasks of policies in a worker, with the schemas of their records."""

import asyncio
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

# A worker that takes longer is replaced. Its exit is noticed at once, and it waits for nothing, so
# this limit only ends a computation. A line of 8 MiB with nothing but passwords takes minutes, and
# under a shorter limit, its retries would occupy one worker after another.
_TASK_TIMEOUT_S = 600
_decode_outcome = msgpack.Decoder(RewriteOutcome).decode


class Rewriter:
    """The broker's side of a worker."""

    def __init__(self, workers: RewriteWorkers, registry: Callable[[], SchemaRegistry]) -> None:
        """``registry`` returns that of the node's image, which has every schema that is in use."""
        self._workers = workers
        self._registry = registry

    async def rewrite(self, requests: Sequence[RewriteRequest]) -> list[RewriteResult]:
        """Return the result of each request. Raises ServiceError if the worker fails."""
        try:
            async with asyncio.timeout(_TASK_TIMEOUT_S):
                return (await supplied(partial(self._attempt, requests), self._registry())).results
        except TimeoutError:
            problem = f"the worker took more than {_TASK_TIMEOUT_S} seconds"
            return [RewriteResult(problem=problem)] * len(requests)

    async def _attempt(
        self, requests: Sequence[RewriteRequest], revision: int, registry: bytes
    ) -> RewriteOutcome:
        task = msgpack.encode(RewriteTask(requests, revision, registry))
        outcome = _decode_outcome(await self._workers.submit(task))
        if outcome.needs_registry:
            raise RegistryNeeded
        return outcome
