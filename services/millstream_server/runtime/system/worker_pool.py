"""A pool of worker processes, for work that would hold Python's global interpreter lock.

The processes start on demand, and exit after some time without work. If memory runs short, they are
killed first. A task fails only if its worker exits after it has received the task.
"""

import asyncio
import socket
import time
from collections.abc import Hashable
from itertools import islice
from typing import NamedTuple

import structlog

from millstream.transport.shielding import shield
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.runtime.system.fair_queue import FairQueue
from millstream_server.runtime.system.worker_launcher import WorkerLauncher
from millstream_server.runtime.system.worker_parent import OUT_OF_MEMORY, WorkerKind
from millstream_server.runtime.system.worker_process import LENGTH

_IDLE_S = 600
# A worker that is still busy this long after its task was cancelled is killed.
CANCELLED_S = 0.25
_FIRST_READ_BYTES = 256 * 1024
# A socket reports these if its peer has exited before it read all that was sent.
_NOT_RECEIVED = (BrokenPipeError, ConnectionResetError)
_log = structlog.get_logger()


class WorkerExitedError(ServiceError):
    """A worker has exited during a task."""

    def __init__(self, pool_name: str, exit_code: int) -> None:
        super().__init__(Reason.UNAVAILABLE, f"a {pool_name} worker {_ending(exit_code)}")
        self.exit_code = exit_code


class _QueuedTask(NamedTuple):
    task: bytes
    result: asyncio.Future[bytes]
    owner: Hashable


class _Worker:
    def __init__(self, launcher: WorkerLauncher) -> None:
        """Start the process. Raises OSError."""
        self._socket, theirs = socket.socketpair()
        with theirs:
            try:
                self._stop = launcher.start(theirs)
            except OSError:
                self._socket.close()
                raise
        self._exit: asyncio.Future[int] | None = None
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
        if self._exit is None:
            self._socket.close()
            self._exit = asyncio.ensure_future(self._stop())
        try:
            return await shield(self._exit)
        except asyncio.CancelledError:
            await self._exit  # The parent must reap the worker before the pool stops the parent.
            raise


class WorkerPool:
    """Runs tasks on at most ``count`` processes."""

    def __init__(
        self,
        name: str,
        module: str,
        count: int,
        niceness: int,
        *,
        idle_s: float = _IDLE_S,
        warm_up: str = "",
    ) -> None:
        """``WorkerKind`` explains the arguments. A process exits after ``idle_s`` without work."""
        self._name = name
        self._launcher = WorkerLauncher(WorkerKind(module, niceness, warm_up))
        self._count = count
        self._idle_s = idle_s
        self._queue: FairQueue[_QueuedTask] = FairQueue()
        # Has one item for each queued task.
        self._tickets: asyncio.Queue[None] = asyncio.Queue()
        # Each of these tasks owns one process.
        self._serving: set[asyncio.Task[None]] = set()
        # Also has the tasks that only wait for the exit of their process.
        self._alive: set[asyncio.Task[None]] = set()
        self._unfinished = 0
        self._is_closed = False
        # The serving tasks that wait for work, and those that must end their process.
        self._waiting: dict[object, asyncio.Timeout] = {}
        self._outdated: set[object] = set()

    async def submit(self, task: bytes, owner: Hashable = None) -> bytes:
        """Run a task on a worker. Owners get equal shares of the workers' time, and the tasks of
        one owner start in order. Raises ServiceError."""
        if self._is_closed:
            raise _stopping()
        result: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()
        self._queue.put(owner, _QueuedTask(task, result, owner))
        self._tickets.put_nowait(None)
        self._unfinished += 1
        self._start_workers()
        return await result

    def _start_workers(self) -> None:
        while not self._is_closed and len(self._serving) < min(self._count, self._unfinished):
            serving = asyncio.create_task(self._serve(), name=f"{self._name}-worker")
            self._serving.add(serving)
            self._alive.add(serving)
            serving.add_done_callback(self._alive.discard)

    def resize(self, count: int) -> None:
        """Change the number of processes. A surplus process exits after its current task."""
        self._count = count
        self._start_workers()
        self._end_idle_workers(max(0, len(self._serving) - count))

    def restart(self) -> None:
        """End each process after its current task, which discards the records in its memory."""
        self._outdated = set(self._serving)
        self._end_idle_workers(len(self._waiting))

    def _end_idle_workers(self, count: int) -> None:
        for timeout in islice(self._waiting.values(), count):
            if not timeout.expired():
                timeout.reschedule(0)

    async def close(self) -> None:
        """End the processes. Tasks that have not finished fail."""
        self._is_closed = True
        serving = list(self._alive)
        for task in serving:
            task.cancel()
        await asyncio.gather(*serving, return_exceptions=True)
        while not self._tickets.empty():
            self._tickets.get_nowait()
            _fail(self._queue.pop().result, _stopping())
        await self._launcher.close()

    async def _serve(self) -> None:
        worker = None
        try:
            while len(self._serving) <= self._count and (item := await self._next()):
                begin_s = time.monotonic()
                try:
                    worker = await self._run_on(worker, item.task, item.result)
                finally:
                    self._unfinished -= 1
                    _fail(item.result, _stopping())
                self._queue.charge(item.owner, time.monotonic() - begin_s)
                del item  # An idle worker must not keep its last task and result in memory.
                if worker is not None and asyncio.current_task() in self._outdated:
                    self._outdated.remove(asyncio.current_task())
                    await worker.close()
                    worker = None
        finally:
            self._serving.discard(asyncio.current_task())
            if worker is not None:
                await worker.close()

    async def _next(self) -> _QueuedTask | None:
        """Return the next task, or None if there was none for a long time."""
        try:
            async with asyncio.timeout(self._idle_s) as timeout:
                self._waiting[asyncio.current_task()] = timeout
                await self._tickets.get()
        except TimeoutError:
            if self._tickets.empty():
                return None
            self._tickets.get_nowait()
        finally:
            del self._waiting[asyncio.current_task()]
        return self._queue.pop()

    async def _run_on(
        self, worker: _Worker | None, task: bytes, result: asyncio.Future[bytes]
    ) -> _Worker | None:
        """Run a task, on a new worker if there is none. Return the worker if it is still alive."""
        if result.done():
            return worker
        was_idle = worker is not None
        try:
            worker = worker or _Worker(self._launcher)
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
                _log.warning("an idle worker exited", pool=self._name, reason=_ending(exit_code))
                return await self._run_on(None, task, result)
            if not result.done():
                _log.warning("a worker exited", pool=self._name, reason=_ending(exit_code))
                _fail(result, WorkerExitedError(self._name, exit_code))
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


def _ending(exit_code: int) -> str:
    if exit_code == OUT_OF_MEMORY:
        return (
            "ran out of memory: ask for less at a time, or raise the memory limit of the broker's "
            "container or service"
        )
    return f"exited with code {exit_code}"


def _stopping() -> ServiceError:
    return ServiceError(Reason.NODE_SHUTTING_DOWN, "the broker is stopping")


def _fail(result: asyncio.Future[bytes], error: ServiceError) -> None:
    if not result.done():
        result.set_exception(error)
