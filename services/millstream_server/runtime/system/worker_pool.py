"""A pool of worker processes, for work that would hold Python's global interpreter lock.

The processes start on demand, and exit after some time without work. If memory runs short, the
kernel kills them first. A task fails only if its worker exits after it has received the task.
"""

import asyncio
import contextlib
import os
import socket
import subprocess
import sys
from collections.abc import Mapping

import structlog

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.runtime.system.platform import schedule_as_batch, usable_processors
from millstream_server.runtime.system.worker_process import LENGTH

_IDLE_S = 600
# A worker that is still busy this long after its task was cancelled is killed.
CANCELLED_S = 0.25
_FIRST_READ_BYTES = 256 * 1024
# A socket reports these if its peer has exited before it read all that was sent.
_NOT_RECEIVED = (BrokenPipeError, ConnectionResetError)
_log = structlog.get_logger()


class _Worker:
    def __init__(self, module: str, niceness: int, environment: Mapping[str, str]) -> None:
        """Start the process. Raises OSError."""
        # Arrow would otherwise size its thread pool for all processors of a container's host.
        defaults = {"OMP_NUM_THREADS": str(usable_processors()), **environment}
        self._socket, theirs = socket.socketpair()
        try:
            # A separate process group does not receive the Ctrl-C that stops the broker.
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-m", module],
                stdin=theirs.fileno(),
                process_group=0,
                # Importing numpy would start a thread for each processor, which no worker uses.
                env={**defaults, **os.environ, "OPENBLAS_NUM_THREADS": "1"},
            )
        except OSError:
            self._socket.close()
            raise
        finally:
            theirs.close()
        with contextlib.suppress(OSError):
            os.setpriority(os.PRIO_PROCESS, self._process.pid, os.nice(0) + niceness)
            # With this policy, a worker that wakes up does not interrupt the broker.
            schedule_as_batch(self._process.pid)
        self._socket.setblocking(False)

    async def run(self, task: bytes) -> bytes:
        """Raises OSError if the process has exited."""
        await asyncio.get_running_loop().sock_sendall(self._socket, LENGTH.pack(len(task)) + task)
        # A worker sends nothing after a result, so one read usually returns all of it.
        first = b""
        while len(first) < LENGTH.size:
            first += await self._receive(_FIRST_READ_BYTES)
        pieces = [first[LENGTH.size :]]
        missing = LENGTH.unpack_from(first)[0] - len(pieces[0])
        while missing:
            pieces.append(await self._receive(missing))
            missing -= len(pieces[-1])
        return b"".join(pieces)

    async def _receive(self, bytes_max: int) -> bytes:
        if piece := await asyncio.get_running_loop().sock_recv(self._socket, bytes_max):
            return piece
        raise ConnectionAbortedError("the process has exited")

    async def close(self) -> int:
        """End the process, and return its exit code."""
        self._process.kill()
        self._socket.close()
        return await asyncio.to_thread(self._process.wait)


class WorkerPool:
    """Runs tasks in the order of their arrival, on at most ``count`` processes."""

    def __init__(
        self,
        name: str,
        module: str,
        count: int,
        niceness: int,
        *,
        idle_s: float = _IDLE_S,
        environment: Mapping[str, str] | None = None,
    ) -> None:
        """Each process runs ``module``, which calls ``worker_process.serve``. It exits after
        ``idle_s`` without a task. ``environment`` has defaults for its variables."""
        self._name = name
        self._module = module
        self._niceness = niceness
        self._count = count
        self._idle_s = idle_s
        self._environment = environment or {}
        self._queue: asyncio.Queue[tuple[bytes, asyncio.Future[bytes]]] = asyncio.Queue()
        # Each of these tasks owns one process.
        self._serving: set[asyncio.Task[None]] = set()
        self._unfinished = 0
        self._is_closed = False
        # The serving tasks that wait for work, and those that must end their process.
        self._waiting: dict[object, asyncio.Timeout] = {}
        self._outdated: set[object] = set()

    async def submit(self, task: bytes) -> bytes:
        """Run a task on a worker. Raises ServiceError."""
        if self._is_closed:
            raise _stopping()
        result: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()
        self._queue.put_nowait((task, result))
        self._unfinished += 1
        while len(self._serving) < min(self._count, self._unfinished):
            self._serving.add(asyncio.create_task(self._serve(), name=f"{self._name}-worker"))
        return await result

    def restart(self) -> None:
        """End each process after its current task, which discards the records in its memory."""
        self._outdated = set(self._serving)
        for timeout in self._waiting.values():
            if not timeout.expired():
                timeout.reschedule(0)

    async def close(self) -> None:
        """End the processes. Tasks that have not finished fail."""
        self._is_closed = True
        serving = list(self._serving)
        for task in serving:
            task.cancel()
        await asyncio.gather(*serving, return_exceptions=True)
        while not self._queue.empty():
            _fail(self._queue.get_nowait()[1], _stopping())

    async def _serve(self) -> None:
        worker = None
        try:
            while item := await self._next():
                try:
                    worker = await self._run_on(worker, *item)
                finally:
                    self._unfinished -= 1
                    _fail(item[1], _stopping())
                del item  # An idle worker must not keep its last task and result in memory.
                if worker is not None and asyncio.current_task() in self._outdated:
                    self._outdated.remove(asyncio.current_task())
                    await worker.close()
                    worker = None
        finally:
            self._serving.discard(asyncio.current_task())
            if worker is not None:
                await worker.close()

    async def _next(self) -> tuple[bytes, asyncio.Future[bytes]] | None:
        """Return the next task, or None if there was none for a long time."""
        try:
            async with asyncio.timeout(self._idle_s) as timeout:
                self._waiting[asyncio.current_task()] = timeout
                return await self._queue.get()
        except TimeoutError:
            return None if self._queue.empty() else self._queue.get_nowait()
        finally:
            del self._waiting[asyncio.current_task()]

    async def _run_on(
        self, worker: _Worker | None, task: bytes, result: asyncio.Future[bytes]
    ) -> _Worker | None:
        """Run a task, on a new worker if there is none. Return the worker if it is still alive."""
        if result.done():
            return worker
        was_idle = worker is not None
        try:
            worker = worker or _Worker(self._module, self._niceness, self._environment)
        except OSError as error:
            _log.error("a worker cannot start", pool=self._name, reason=str(error))
            _fail(
                result, ServiceError(Reason.UNAVAILABLE, f"no {self._name} worker started: {error}")
            )
            return None
        try:
            output = await _run_unless_cancelled(worker, task, result)
        except OSError as error:  # This includes TimeoutError.
            exit_code = await worker.close()
            if was_idle and isinstance(error, _NOT_RECEIVED):
                _log.warning("an idle worker exited", pool=self._name, exit_code=exit_code)
                return await self._run_on(None, task, result)
            if not result.done():
                _log.warning("a worker exited", pool=self._name, exit_code=exit_code)
                message = f"a {self._name} worker exited with code {exit_code}"
                _fail(result, ServiceError(Reason.UNAVAILABLE, message))
            return None
        except asyncio.CancelledError:
            await worker.close()
            raise
        if not result.done():
            result.set_result(output)
        return worker


async def _run_unless_cancelled(
    worker: _Worker, task: bytes, result: asyncio.Future[bytes]
) -> bytes:
    """Run a task. Raises TimeoutError if it outlasts a cancelled result by ``CANCELLED_S``."""
    is_running = True

    def start_timeout(_: object) -> None:
        if is_running:  # The task may have finished since this call was scheduled.
            timeout.reschedule(asyncio.get_running_loop().time() + CANCELLED_S)

    async with asyncio.timeout(None) as timeout:
        result.add_done_callback(start_timeout)
        try:
            return await worker.run(task)
        finally:
            is_running = False
            result.remove_done_callback(start_timeout)


def _stopping() -> ServiceError:
    return ServiceError(Reason.NODE_SHUTTING_DOWN, "the broker is stopping")


def _fail(result: asyncio.Future[bytes], error: ServiceError) -> None:
    if not result.done():
        result.set_exception(error)
