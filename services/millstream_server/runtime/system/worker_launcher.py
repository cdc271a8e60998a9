"""Starts and stops worker processes for the pools of a broker.

On Linux, all pools of an event loop share one ``worker_parent``. It starts with the first worker,
and stops when it is idle or the last pool closes. If it dies, its workers are killed, and the next
worker starts a new parent. On macOS, each worker is a new program.
"""

import asyncio
import os
import signal
import socket
import subprocess
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

import structlog

from millstream.transport.shielding import shield
from millstream_server.runtime.system import worker_parent
from millstream_server.runtime.system.platform import (
    CAN_FORK,
    memory_cgroups,
    message_socket_pair,
    signal_group,
    usable_processors,
)
from millstream_server.runtime.system.worker_parent import (
    EXIT_CODE,
    WorkerKind,
    command_for,
    lower_priority,
)

#: Kills a worker, waits for its exit, and returns its exit code. It must be called once.
StopWorker = Callable[[], Awaitable[int]]

# A parent without workers stops this long after its last fork. By default, that outlasts the pause
# between two sealings.
_PARENT_IDLE_S = 600
# A parent counts as stuck if it takes longer to report the exit of a killed worker.
_EXIT_TIMEOUT_S = 60
# These libraries would start threads when they are imported. No worker uses either of them.
_WITHOUT_THREADS = {"OPENBLAS_NUM_THREADS": "1", "JE_ARROW_MALLOC_CONF": "background_thread:false"}
_log = structlog.get_logger()


def _spawn(
    module: str, niceness: int, stdin: socket.socket, *arguments: Path
) -> subprocess.Popen[bytes]:
    defaults = {
        # Arrow would otherwise size its thread pool for all processors of a container's host.
        "OMP_NUM_THREADS": str(usable_processors()),
        # Arrow's own allocator holds about 60 MB more, which NumPy and Python cannot reuse.
        "ARROW_DEFAULT_MEMORY_POOL": "system",
        # A huge page stays resident as a whole, even if most of it is free.
        "NUMPY_MADVISE_HUGEPAGE": "0",
    }
    # A separate process group does not receive the Ctrl-C that stops the broker.
    process = subprocess.Popen(
        [*command_for(module), *arguments],
        stdin=stdin.fileno(),
        process_group=0,
        env={**defaults, **os.environ, **_WITHOUT_THREADS},
    )
    lower_priority(process.pid, niceness)
    return process


def _kill_group(leader: subprocess.Popen[bytes]) -> asyncio.Future[int]:
    """Kill a process and its children. The result is its exit code."""

    def reap() -> int:
        exit_code = leader.wait()
        # As the first process of a container, the broker inherits the children.
        with suppress(ChildProcessError):
            while True:
                os.waitpid(-leader.pid, 0)
        return exit_code

    signal_group(leader.pid, signal.SIGKILL)
    return asyncio.get_running_loop().run_in_executor(None, reap)


class _Parent:
    """The broker's end of one ``worker_parent``."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._socket, theirs = message_socket_pair()
        with theirs:
            try:
                self._process = _spawn(worker_parent.__name__, 0, theirs, *memory_cgroups())
            except OSError:
                self._socket.close()
                raise
        self._socket.setblocking(False)
        # The parent sends nothing here, so the socket becomes readable only when it exits.
        self._loop.add_reader(self._socket.fileno(), self._fail)
        self._worker_count = 0
        self._idle_at_s = 0.0
        self._idle_timer: asyncio.TimerHandle | None = None
        self._exit: asyncio.Future[int] | None = None

    def is_running(self) -> bool:
        """False if it has been stopped or has died, even if the event loop has yet to notice."""
        if self._exit is None:
            with suppress(BlockingIOError):
                with suppress(ConnectionError):
                    self._socket.recv(1)
                self._fail()
        return self._exit is None

    def fork(self, kind: WorkerKind, tasks: socket.socket) -> StopWorker:
        """Ask for a worker. Raises OSError."""
        lease, theirs = socket.socketpair()
        with theirs:
            try:
                socket.send_fds(self._socket, [kind.encode()], [tasks.fileno(), theirs.fileno()])
            except OSError:
                lease.close()
                raise
        lease.setblocking(False)
        self._worker_count += 1
        self._idle_at_s = self._loop.time() + _PARENT_IDLE_S
        self._reset_idle_timer()
        return partial(self._stop_worker, lease)

    def stop(self) -> asyncio.Future[int]:
        """Kill the parent and its workers. The result is its exit code."""
        if self._exit is None:
            self._exit = _kill_group(self._process)
            self._loop.remove_reader(self._socket.fileno())
            self._socket.close()
            self._reset_idle_timer()
        return shield(self._exit)

    async def _stop_worker(self, lease: socket.socket) -> int:
        try:
            with lease, suppress(OSError):  # This includes TimeoutError.
                lease.shutdown(socket.SHUT_WR)
                async with asyncio.timeout(_EXIT_TIMEOUT_S):
                    if response := await self._loop.sock_recv(lease, EXIT_CODE.size):
                        return int(*EXIT_CODE.unpack(response))
            self._fail()
            return await self.stop()
        finally:
            self._worker_count -= 1
            self._reset_idle_timer()

    def _fail(self) -> None:
        if self._exit is None:
            _log.warning("the workers' parent process failed", workers=self._worker_count)
            self.stop()

    def _reset_idle_timer(self) -> None:
        if self._idle_timer is not None:
            self._idle_timer.cancel()
        if self._exit is None and not self._worker_count:
            self._idle_timer = self._loop.call_at(self._idle_at_s, self.stop)


class WorkerLauncher:
    """Starts the workers of one pool."""

    def __init__(self, kind: WorkerKind) -> None:
        self._kind = kind

    def start(self, tasks: socket.socket) -> StopWorker:
        """Start a worker that reads its tasks from a copy of a socket. Raises OSError."""
        if not CAN_FORK:
            return partial(_kill_group, _spawn(self._kind.module, self._kind.niceness, tasks))
        loop = asyncio.get_running_loop()
        if loop not in _parents or not _parents[loop].is_running():
            _parents[loop] = _Parent()
        _open_launchers[self] = loop
        return _parents[loop].fork(self._kind, tasks)

    async def close(self) -> None:
        """Stop the parent unless another pool uses it. This pool's workers must have stopped."""
        loop = _open_launchers.pop(self, None)
        if loop is not None and loop not in _open_launchers.values():
            await _parents.pop(loop).stop()


_parents: dict[asyncio.AbstractEventLoop, _Parent] = {}
_open_launchers: dict[WorkerLauncher, asyncio.AbstractEventLoop] = {}
