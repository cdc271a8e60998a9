"""One node of a cluster in a test, on an event loop in a thread of its own."""

import asyncio
import os
import selectors
import socket
import threading
from collections.abc import Coroutine, Mapping
from concurrent.futures import Future
from contextlib import suppress
from typing import Any, NoReturn

from millstream_metadata.image import Image
from millstream_server.node.config import NodeConfig
from millstream_server.node.formatting.format import AlreadyFormattedError, format_folder
from millstream_server.node.node import Node
from millstream_server.runtime.system.production import SystemFiles
from millstream_server.testing.guarded_files import GuardedFiles
from millstream_server.testing.moving_clock import MovingClock

_START_S_MAX = 30.0
_CLEAN_UP_S_MAX = 2.0


def _disconnect(descriptor: int) -> None:
    """Shut down a socket without closing its descriptor. Raises OSError."""
    with socket.socket(fileno=os.dup(descriptor)) as endpoint:
        try:
            endpoint.shutdown(socket.SHUT_RDWR)
        except OSError:
            # macOS cannot shut down a listener. Replacing it with an unused socket frees its port.
            with socket.socket() as unused:
                unused.setblocking(False)
                os.dup2(unused.fileno(), descriptor, inheritable=False)


class _Loop(asyncio.SelectorEventLoop):
    """An event loop that can be cut off from the network."""

    def __init__(self) -> None:
        self._sockets = selectors.DefaultSelector()
        # The selector does not know a listener between two calls of ``sock_accept``.
        self._listeners: set[socket.socket] = set()
        self._is_cut = False
        super().__init__(self._sockets)

    def cut_off(self) -> None:
        """Shut down all connections and prevent new ones. The loop must have stopped."""
        self._is_cut = True
        listeners = {listener.fileno() for listener in self._listeners}
        # The descriptors stay open, because their owners close them.
        for descriptor in listeners | {key.fd for key in self._sockets.get_map().values()}:
            with suppress(OSError):
                _disconnect(descriptor)

    async def sock_accept(self, sock: socket.socket) -> tuple[socket.socket, Any]:
        """Accept a connection, and remember the listener so that a kill can disconnect it."""
        self._listeners.add(sock)
        return await super().sock_accept(sock)

    async def sock_connect(self, sock: socket.socket, address: Any) -> None:
        """Connect, unless the node was killed."""
        if self._is_cut:
            raise ConnectionRefusedError("the node was killed")
        await super().sock_connect(sock, address)


class NodeThread:
    """A node that starts in the constructor, and runs until ``stop`` or ``kill``."""

    def __init__(self, config: NodeConfig, clock: MovingClock) -> None:
        self.node_id = config.node_id
        self._loop = _Loop()
        self._files = GuardedFiles(SystemFiles())
        self._node = Node(config, clock=clock, files=self._files, fail_stop=_end_thread)
        self._killed = False
        self._dead = threading.Event()
        self._thread = threading.Thread(
            target=self._serve, name=f"millstream-node-{config.node_id}", daemon=True
        )
        self._thread.start()
        try:
            with suppress(AlreadyFormattedError):
                new_id = str  # unused, since the configuration has a cluster id
                self._run(format_folder(config, SystemFiles(), new_id, _no_peers))
            self._run(self._node.start())
        except BaseException:
            self.kill()
            raise

    @property
    def port(self) -> int:
        """The port of the node's gRPC server."""
        return self._node.port

    def wait_ready(self) -> None:
        """Wait until the node is ready."""
        self._run(self._node.become_ready())

    def wait_for_metadata_version(self) -> None:
        """Wait until the cluster has raised its version, and stored the node's named listeners."""
        self._run(self._node.wait_for_metadata_version())

    def current_image(self) -> Image:
        """Return the metadata with every acknowledged change. Raises ServiceError."""
        return self._run(self._node.current_image())

    def stop(self) -> None:
        """Stop the node gracefully."""
        self._run(self._node.stop())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()

    def kill(self) -> None:
        """Kill the node as ``kill -9`` does: it sends and writes nothing more."""
        self._killed = True
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._dead.wait()

    def wait_cleaned_up(self) -> None:
        """Wait until the threads and tasks of a killed node have stopped."""
        self._thread.join(2 * _CLEAN_UP_S_MAX)

    def _run[T](self, coroutine: Coroutine[Any, Any, T]) -> T:
        running: Future[T] = asyncio.run_coroutine_threadsafe(coroutine, self._loop)
        return running.result(_START_S_MAX)

    # ---- the thread

    def _serve(self) -> None:
        self._loop.run_forever()
        if self._killed:
            # Errors are expected in a killed node, so they are not logged.
            self._loop.set_exception_handler(lambda _, __: None)
            self._files.shut()
            self._loop.cut_off()
            self._dead.set()
            self._loop.run_until_complete(self._clean_up())
        self._loop.run_until_complete(self._loop.shutdown_asyncgens())
        self._loop.close()

    async def _clean_up(self) -> None:
        """Stop the node's threads and tasks, which can no longer reach the disk or the network."""
        # A task that continued while the threads end would log the failures of its disk.
        _cancel_other_tasks()
        with suppress(Exception):
            await asyncio.wait_for(self._node.end_threads(), _CLEAN_UP_S_MAX)
        tasks = _cancel_other_tasks()
        if tasks:
            await asyncio.wait(tasks, timeout=_CLEAN_UP_S_MAX)


def _cancel_other_tasks() -> set[asyncio.Task[Any]]:
    tasks = asyncio.all_tasks() - {asyncio.current_task()}
    for task in tasks:
        task.cancel()
    return tasks


async def _no_peers(_: Mapping[int, str]) -> tuple[()]:
    return ()


def _end_thread(_: str) -> NoReturn:
    """Exit only the calling thread instead of the test process. A killed metadata node calls this
    when its file operations fail."""
    raise SystemExit
