"""The process from which a broker's workers fork, so that they share its code and start at once.

For each worker, the broker sends a ``WorkerKind`` and two sockets to the parent's stdin. The parent
imports the kind's module and forks. The worker receives its tasks on the first socket, which the
parent never reads, so the parent has no records that an erasure would have to remove.

The second socket is the worker's *lease*. When the broker shuts it down, the parent kills the
worker, reaps it, and responds with the exit code. Only the parent uses the process id, so no signal
can reach another process that has reused it. If the broker dies, the parent kills all workers.

``multiprocessing``'s fork server cannot import on demand, so the first push to a topic with
policies would wait for the code of all other workers.
"""

import gc
import os
import select
import signal
import socket
import struct
import sys
import traceback
from collections.abc import Iterator, Sequence
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from typing import NamedTuple, NoReturn

from millstream_server.runtime.system.platform import (
    has_one_thread,
    prefer_as_oom_victim,
    schedule_as_batch,
    show_command,
    trim_heap,
)
from millstream_server.runtime.system.worker_memory import MemoryGuard

EXIT_CODE = struct.Struct("<i")
#: Replaces the exit code of a worker that the ``MemoryGuard`` has killed.
OUT_OF_MEMORY = 256
_REQUEST_BYTES_MAX = 4096
_REAP_PERIOD_MS = 5


class WorkerKind(NamedTuple):
    """Describes the workers of a pool."""

    #: A program whose function ``main`` calls ``worker_process.serve``.
    module: str
    niceness: int
    #: A module with an iterator ``STEPS``, which the parent exhausts before it forks.
    warm_up: str = ""

    def encode(self) -> bytes:
        """Return the request for such a worker."""
        return f"{self.module},{self.niceness},{self.warm_up}".encode()

    @classmethod
    def decode(cls, request: bytes) -> "WorkerKind":
        """The inverse of ``encode``."""
        module, niceness, warm_up = request.decode().split(",")
        return cls(module, int(niceness), warm_up)


def command_for(module: str) -> list[str]:
    """Return the command that runs a module."""
    return [sys.executable, "-P", "-m", module]


def lower_priority(pid: int, niceness: int) -> None:
    """Give a process a priority below that of this process."""
    with suppress(OSError):
        os.setpriority(os.PRIO_PROCESS, pid, os.nice(0) + niceness)
        # With this policy, a worker that wakes up does not interrupt the broker.
        schedule_as_batch(pid)


class _Request(NamedTuple):
    kind: WorkerKind
    task_socket: int
    preparation: Iterator[bool]


class _Parent:
    def __init__(self, cgroups: Sequence[Path]) -> None:
        self._broker = socket.socket(fileno=os.dup(0))
        # By the descriptor of its lease, each worker is in one of these. The last two have its id.
        self._requested: dict[int, _Request] = {}
        self._running: dict[int, int] = {}
        self._killed: dict[int, int] = {}
        self._guard = MemoryGuard(cgroups, self._running.values)

    def run(self) -> None:
        """Serve the broker until it closes the socket."""
        try:
            while self._handle_input():
                self._reap(os.WNOHANG)
                if self._requested:
                    self._advance_request()
        finally:
            for lease in list(self._running):
                self._kill(lease)
            self._reap(0)

    def _handle_input(self) -> bool:
        """Wait for the broker unless there is work. Returns False if it has closed the socket."""
        poll = select.poll()
        for descriptor in (self._broker.fileno(), *self._requested, *self._running):
            poll.register(descriptor, select.POLLIN)
        timeout_ms = _REAP_PERIOD_MS if self._killed else None
        for descriptor, _ in poll.poll(0 if self._requested else timeout_ms):
            if descriptor != self._broker.fileno():
                self._kill(descriptor)
                continue
            request, descriptors, _, _ = socket.recv_fds(self._broker, _REQUEST_BYTES_MAX, 2)
            if not request:
                return False
            kind = WorkerKind.decode(request)
            task_socket, lease = descriptors
            self._requested[lease] = _Request(kind, task_socket, _preparation(kind))
        return True

    def _advance_request(self) -> None:
        """Take one step for the most urgent request, so that none waits for another's warm-up."""
        kinds = {lease: request.kind for lease, request in self._requested.items()}
        lease = min(kinds, key=lambda each: (bool(kinds[each].warm_up), kinds[each].niceness))
        request = self._requested[lease]
        try:
            if next(request.preparation, False):
                return
            self._running[lease] = self._fork(request)
            self._guard.watch()
        except Exception:  # noqa: BLE001 - the other workers must keep running
            traceback.print_exc()
            _report_exit(lease, 1)
        os.close(self._requested.pop(lease).task_socket)

    def _fork(self, request: _Request) -> int:
        # A worker's cycle collector would otherwise write to all shared objects, and so copy them.
        gc.freeze()
        is_memory_usable = has_one_thread()
        if pid := os.fork():
            return pid
        try:
            os.dup2(request.task_socket, 0)
            self._broker.close()
            task_sockets = [each.task_socket for each in self._requested.values()]
            for descriptor in (*task_sockets, *self._requested, *self._running, *self._killed):
                os.close(descriptor)
            _become_worker(request.kind, is_memory_usable)
        except BaseException:  # noqa: BLE001 - a worker must never return to the parent's loop
            traceback.print_exc()
        finally:
            os._exit(1)

    def _kill(self, lease: int) -> None:
        if lease in self._requested:
            os.close(self._requested.pop(lease).task_socket)
            _report_exit(lease, -signal.SIGKILL)
        else:
            self._killed[lease] = self._running.pop(lease)
            os.kill(self._killed[lease], signal.SIGKILL)

    def _reap(self, options: int) -> None:
        for lease, pid in list(self._killed.items()):
            reaped, status = os.waitpid(pid, options)
            if reaped:
                del self._killed[lease]
                exit_code = os.waitstatus_to_exitcode(status)
                _report_exit(lease, OUT_OF_MEMORY if pid in self._guard.victims else exit_code)
                self._guard.victims.discard(pid)


def _preparation(kind: WorkerKind) -> Iterator[bool]:
    """Load what a worker needs, and yield True after each step. A module's first worker gets no
    warm-up, which pays only if several workers inherit it."""
    if kind.module not in sys.modules:
        import_module(kind.module)
        yield True
    elif kind.warm_up:
        for _ in import_module(kind.warm_up).STEPS:
            yield True
        gc.collect()
        trim_heap()


def _become_worker(kind: WorkerKind, is_memory_usable: bool) -> NoReturn:
    lower_priority(os.getpid(), kind.niceness)
    command = command_for(kind.module)
    if not is_memory_usable:  # A library's thread may have held a lock during the fork.
        os.execv(command[0], command)
    show_command(command)
    sys.modules[kind.module].main()
    os._exit(0)


def _report_exit(lease: int, exit_code: int) -> None:
    with suppress(ConnectionError):
        os.write(lease, EXIT_CODE.pack(exit_code))
    os.close(lease)


def main() -> None:
    """Fork workers until the broker closes the socket. The arguments are the folders of the cgroups
    whose memory limits the workers must not reach."""
    gc.disable()  # The cycle collector would add a tenth to the time of the imports.
    # If the broker was started with this signal ignored, the kernel would discard the exit codes.
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    prefer_as_oom_victim()
    _Parent(list(map(Path, sys.argv[1:]))).run()


if __name__ == "__main__":
    main()
