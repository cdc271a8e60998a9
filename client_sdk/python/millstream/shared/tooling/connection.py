"""Calls the RPCs that the SDK has no method for, with its connections, credentials and retries."""

from collections.abc import Coroutine, Iterator
from contextlib import contextmanager
from typing import Any, Self

import grpc
import grpc.aio
from google.protobuf.message import Message

from millstream._client.async_client import AsyncClient
from millstream._client.config import AdminConfig
from millstream._client.loop_thread import LoopThread
from millstream._errors import MillstreamError
from millstream.shared.rpc_method import Method


class Connection:
    """The connections to a cluster, for use on one event loop."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client

    @classmethod
    def to(cls, config: AdminConfig) -> Self:
        """Create a connection, which ``start`` opens."""
        return cls(AsyncClient(config))

    async def start(self, *, with_metadata: bool = True) -> None:
        """Connect to any broker. Without the metadata, which may need credentials, calls go only to
        the bootstrap servers. Raises MillstreamError."""
        if with_metadata:
            await self._client.start()
        else:
            self._client.open()

    async def close(self) -> None:
        """Close all connections and fail the pending calls."""
        await self._client.close()

    async def call[Q: Message, R: Message](
        self,
        method: Method[Q, R],
        request: Q,
        *,
        address: str | None = None,
        timeout_ms: int | None = None,
    ) -> R:
        """Make a unary call to an address or to any broker. Raises MillstreamError."""
        return await self._client.call(method, request, address=address, timeout_ms=timeout_ms)

    def any_address(self) -> str:
        """Return the address of the broker to which calls go by default."""
        return self._client.addresses.current()

    def address_of(self, node_id: int) -> str | None:
        """Return the address of a broker, or None if it is down."""
        cluster = self._client.cluster
        return cluster.nodes[node_id].address if cluster.is_alive(node_id) else None

    def channel(self, address: str) -> grpc.aio.Channel:
        """Return the channel to an address, for streaming calls. They are not retried."""
        return self._client.channel(address)

    def error_of(self, address: str, error: grpc.RpcError) -> MillstreamError:
        """Convert the failure of a call on ``channel``."""
        return self._client.reachability.error(address, error)


class BlockingConnection:
    """A connection whose event loop has its own thread, which keeps it alive between calls."""

    def __init__(self, connection: Connection, thread: LoopThread) -> None:
        self.connection = connection
        self._thread = thread

    def run[T](self, coroutine: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine that uses ``connection``, and wait for its result."""
        return self._thread.run(coroutine)

    def call[Q: Message, R: Message](
        self, method: Method[Q, R], request: Q, *, address: str | None = None
    ) -> R:
        """Make a unary call to an address or to any broker. Raises MillstreamError."""
        return self.run(self.connection.call(method, request, address=address))


@contextmanager
def connected(config: AdminConfig, *, with_metadata: bool = True) -> Iterator[BlockingConnection]:
    """Provide a started connection. Raises MillstreamError."""
    connection, thread = Connection.to(config), LoopThread()
    thread.begin(connection.start(with_metadata=with_metadata))
    try:
        yield BlockingConnection(connection, thread)
    finally:
        thread.end(connection.close())
