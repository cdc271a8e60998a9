"""A gRPC server on asyncio: takes the place of ``grpc.aio.server()``."""

import asyncio
import contextlib
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Any

import grpc

from millstream.transport.connection import Limits
from millstream.transport.exchange import Accepted, Answer, Web
from millstream.transport.listener import Listener, TlsContext
from millstream.transport.opening import Opening
from millstream.transport.server_call import Handler, Priority, PriorityOf
from millstream.transport.server_connection import ServerConnection
from millstream.transport.time_budget import TimeBudget
from millstream.transport.windows import HeldBytes


class _Details(grpc.HandlerCallDetails):
    """What interceptors and generic handlers are asked about."""

    def __init__(self, method: str, invocation_metadata: Any) -> None:
        self.method = method
        self.invocation_metadata = invocation_metadata


class Server(grpc.aio.Server):
    """See ``grpc.aio.Server``. Handlers are asynchronous; a synchronous one must not block."""

    def __init__(
        self,
        interceptors: Sequence[grpc.aio.ServerInterceptor] = (),
        limits: Limits | None = None,
        *,
        streams_max: int = 1_000,
        held_bytes_max: int = 512 * 1024 * 1024,
        on_refused: Callable[[str, str], None] = lambda peer, reason: None,
        web: Web | None = None,
        budget: TimeBudget | None = None,
        priority_of: PriorityOf = lambda call: Priority.ORDINARY,
    ) -> None:
        """``streams_max`` is for each connection, ``held_bytes_max`` for all of them together: what
        may wait in memory to be read. ``on_refused`` is called with the address of a client whose
        connection was refused or ended for what it sent, and the reason. Without ``web``, only
        gRPC is served. Pass a ``budget`` to share it with the other ports of the process."""
        self._budget = budget or TimeBudget()
        self._priority_of = priority_of
        self._web = web
        self._interceptors = tuple(interceptors)
        self._limits = limits or Limits()
        self._streams_max = streams_max
        self._held = HeldBytes(held_bytes_max)
        self._handlers: dict[str, Handler] = {}
        self._generic: list[grpc.GenericRpcHandler] = []
        self._on_refused = on_refused
        self._listeners: list[Listener] = []
        self._connections: dict[Accepted, None] = {}
        # Set whenever a connection ends.
        self._fewer = asyncio.Event()
        self._stopped = asyncio.Event()

    def add_generic_rpc_handlers(
        self, generic_rpc_handlers: Iterable[grpc.GenericRpcHandler]
    ) -> None:
        """See ``grpc.aio.Server``."""
        self._generic.extend(generic_rpc_handlers)

    def add_registered_method_handlers(
        self, service_name: str, method_handlers: Mapping[str, Handler]
    ) -> None:
        """See ``grpc.aio.Server``."""
        for name, handler in method_handlers.items():
            self._handlers[f"/{service_name}/{name}"] = handler

    def add_insecure_port(self, address: str) -> int:
        """See ``grpc.aio.Server``. Raises RuntimeError when the address cannot be used."""
        return self._add_port(address, None)

    def add_tls_port(self, address: str, tls: TlsContext) -> int:
        """Open a port with TLS. ``tls`` gives the context of each new connection."""
        return self._add_port(address, tls)

    def add_secure_port(self, address: str, server_credentials: grpc.ServerCredentials) -> int:
        """See ``grpc.aio.Server``. gRPC's credentials cannot be read: use ``add_tls_port``."""
        raise NotImplementedError("use add_tls_port")

    def _add_port(self, address: str, tls: TlsContext | None) -> int:
        self._listeners.append(Listener(address, tls, self._on_refused))
        return self._listeners[-1].port

    async def start(self) -> None:
        """See ``grpc.aio.Server``."""
        for listener in self._listeners:
            listener.start(self._new_connection, self._lost)

    def _new_connection(self) -> Accepted:
        if self._web is None:
            return self._http2(None)
        answer = partial(self._web.answer, self._find_handler)
        http1, http2 = partial(self._http1, self._web, answer), partial(self._http2, answer)
        return self._noted(Opening(http1, http2, self._lost))

    def _http1(self, web: Web, answer: Answer) -> Accepted:
        share = self._budget.new_share()
        return self._noted(
            web.http1_connection(self._limits, self._held, share, answer, self._lost)
        )

    def _http2(self, answer: Answer | None) -> Accepted:
        connection = ServerConnection(
            self._limits,
            self._held,
            self._budget,
            self._priority_of,
            self._streams_max,
            self._find_handler,
            self._lost,
            self._on_refused,
            answer,
        )
        return self._noted(connection)

    def _noted(self, connection: Accepted) -> Accepted:
        self._connections[connection] = None
        return connection

    def _lost(self, connection: Accepted) -> None:
        self._connections.pop(connection, None)
        self._fewer.set()

    async def _find_handler(self, method: str, metadata: Any) -> Handler | None:
        """The handler of a method, as the interceptors return it; None if there is none."""
        continuation = self._registered
        for interceptor in reversed(self._interceptors):
            continuation = _intercepted(interceptor, continuation)
        return await continuation(_Details(method, metadata))

    async def _registered(self, details: grpc.HandlerCallDetails) -> Handler | None:
        found = self._handlers.get(details.method)
        if found is None:
            for generic in self._generic:
                found = generic.service(details)
                if found is not None:
                    break
        return found

    async def stop(self, grace: float | None) -> None:
        """See ``grpc.aio.Server``."""
        for listener in self._listeners:
            await listener.close()
        tasks = self._tasks()
        for connection in tuple(self._connections):
            connection.shut_down()
        if grace:  # each connection ends once its last call has, and its client knows
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(grace):
                    while self._connections:
                        self._fewer.clear()
                        await self._fewer.wait()
        tasks |= self._tasks()
        for connection in tuple(self._connections):
            connection.close()
        if tasks:
            await asyncio.wait(tasks)
        if self._web is not None:
            self._web.close()
        self._stopped.set()

    def _tasks(self) -> set[asyncio.Task[None]]:
        """The handlers that run."""
        return {task for connection in self._connections for task in connection.tasks()}

    async def wait_for_termination(self, timeout: float | None = None) -> bool:
        """See ``grpc.aio.Server``: True if the time passed first."""
        try:
            async with asyncio.timeout(timeout):
                await self._stopped.wait()
        except TimeoutError:
            return True
        return False


def _intercepted(interceptor: grpc.aio.ServerInterceptor, continuation: Any) -> Any:
    async def ask(details: grpc.HandlerCallDetails) -> Handler | None:
        return await interceptor.intercept_service(continuation, details)

    return ask
