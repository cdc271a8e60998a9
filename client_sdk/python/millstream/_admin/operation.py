"""The state of one admin operation, and error handling for operations on several items."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from typing import Any

from google.protobuf.message import Message

from millstream._client.async_client import AsyncClient
from millstream._client.cluster import NodeInfo
from millstream._client.request_session import RequestSession
from millstream._errors import MillstreamError, TimedOutError, UnavailableError
from millstream.shared.rpc_method import Method
from millstream.v1 import metadata_service_pb2 as metadata


class Operation:
    """One call of an admin method. All of its RPCs and retries share one deadline."""

    def __init__(self, client: AsyncClient, session: RequestSession, timeout_ms: int) -> None:
        self._client = client
        self._session = session
        self._deadline_ms = client.now_ms() + timeout_ms

    async def call[Q: Message, R: Message](self, method: Method[Q, R], request: Q) -> R:
        """Send a request to any broker."""
        return await self._client.call(method, request, timeout_ms=self._remaining_ms())

    async def call_node[Q: Message, R: Message](
        self, node: NodeInfo, method: Method[Q, R], request: Q
    ) -> R:
        """Send a request to a node. Retries follow the node to a new address, and raise
        UnavailableError once it is unregistered."""
        addresses = self._addresses_of(node)
        return await self._client.call(
            method, request, address_of=lambda: next(addresses), timeout_ms=self._remaining_ms()
        )

    def _addresses_of(self, node: NodeInfo) -> Iterator[str]:
        """Yield the address for each attempt. At first, ``node`` may be newer than the watch."""
        cluster = self._client.cluster
        was_watched = node.node_id in cluster.nodes
        yield node.address
        while not was_watched and node.node_id not in cluster.nodes:
            yield node.address
        while (current := cluster.nodes.get(node.node_id)) is not None:
            yield current.address
        raise UnavailableError(f"node {node.node_id} was unregistered before it responded")

    async def call_group[Q: Message, R: Message](
        self, group_id: str, method: Method[Q, R], request: Q
    ) -> R:
        """Send a request to the coordinator of a group."""
        return await self._client.call_group(
            group_id, method, request, timeout_ms=self._remaining_ms()
        )

    async def write[Q: Message, R: Message](
        self, method: Method[Q, R], build: Callable[[metadata.RequestId], Q]
    ) -> R:
        """Send a metadata write with a new request id."""
        return await self._session.write(self.call, method, build)

    async def sleep(self, delay_ms: int) -> None:
        """Wait for ``delay_ms``, or until the deadline if that comes first."""
        await asyncio.sleep(min(delay_ms, self._remaining_ms()) / 1000)

    def _remaining_ms(self) -> int:
        """Return the time until the deadline. Raises TimedOutError if it has passed."""
        remaining_ms = self._deadline_ms - self._client.now_ms()
        if remaining_ms <= 0:
            raise TimedOutError("the call timed out", indeterminate=False)
        return remaining_ms


async def for_each[Item, T](
    items: Iterable[Item], action: Callable[[Item], Awaitable[T]]
) -> list[T]:
    """Apply ``action`` to each item in order, even if some fail, and then report the failures."""
    results: list[T] = []
    failures: dict[Any, MillstreamError] = {}
    for item in items:
        try:
            results.append(await action(item))
        except MillstreamError as error:
            failures[getattr(item, "name", item)] = error
    raise_failures(failures)
    return results


def raise_failures(failures: Mapping[Any, MillstreamError]) -> None:
    """Raise the first error, if there is one, with all errors in its ``failures`` attribute."""
    for error in failures.values():
        error.failures = dict(failures)
        raise error
