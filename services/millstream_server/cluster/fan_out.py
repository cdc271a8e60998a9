"""Collects data from many nodes for calls that clients poll, and that must not wait for a node."""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from typing import Any

from millstream.transport.shielding import shield
from millstream_metadata.image import NodeState
from millstream_protocol.errors import Reason, ServiceError

#: How long a node may take to respond.
TIMEOUT_S = 1.0
#: Begins the failure of a node that is not fenced.
NO_RESPONSE = "did not respond"
_SHARED_S = 1.0


async def ask_each[T](
    nodes: Iterable[NodeState], ask: Callable[[NodeState], Awaitable[T]]
) -> tuple[dict[int, T], dict[int, str]]:
    """Ask nodes concurrently, except fenced ones. Returns the responses and the failures by node
    id. A failure continues a sentence that begins with the node, such as ``is down``."""
    responses: dict[int, T] = {}
    failures: dict[int, str] = {}

    async def ask_one(node: NodeState) -> None:
        if node.fenced:
            failures[node.node_id] = "is down"
            return
        try:
            responses[node.node_id] = await ask(node)
        except ServiceError as error:
            failures[node.node_id] = failure_of(error)

    await asyncio.gather(*map(ask_one, nodes))
    return responses, failures


def failure_of(error: ServiceError) -> str:
    """Continue a sentence that begins with the node whose call has failed."""
    if error.reason is Reason.TIMED_OUT:
        return f"{NO_RESPONSE} in time"
    return f"{NO_RESPONSE}: {error.message}"


class SharedResult[T]:
    """Runs one collection for all callers that arrive while it runs, or within a second of its
    start."""

    def __init__(self, collect: Callable[[], Coroutine[Any, Any, T]]) -> None:
        self._collect = collect
        self._task: asyncio.Task[T] | None = None
        self._started_s = 0.0

    async def get(self) -> T:
        """Return the result, which callers must not change. A caller that is cancelled does not
        cancel the collection."""
        loop = asyncio.get_running_loop()
        if self._task is None or (self._task.done() and loop.time() - self._started_s >= _SHARED_S):
            self._task, self._started_s = loop.create_task(self._collect()), loop.time()
        return await shield(self._task)
