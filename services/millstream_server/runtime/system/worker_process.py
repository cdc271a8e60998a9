"""The main loop of a worker process.

A worker's stdin is a socket to its broker. Each task and each result is sent as its length,
followed by its bytes. The worker exits when the broker closes the socket or dies.
"""

import contextlib
import gc
import os
import select
import socket
import struct
import threading
import time
from collections.abc import Callable, Iterator

from millstream_server.runtime.system.memory import (
    collect_garbage_rarely,
    keep_big_blocks_on_the_heap,
)
from millstream_server.runtime.system.platform import prefer_as_oom_victim, trim_heap

LENGTH = struct.Struct("<I")
_IDLE_S = 0.25
# A shorter task cannot have touched much memory.
_LARGE_TASK_S = 0.02
# Free memory returns to the kernel after a pause, because the next task of the same burst would
# have to fault it in again. A worker without pauses returns it after the longer time.
_TRIM_PAUSE_S = 1.0
_TRIM_DELAY_S = 10.0


def serve(run_task: Callable[[bytes], bytes], idle_steps: Iterator[None] | None = None) -> None:
    """Run the broker's tasks until it closes the socket. ``idle_steps`` advances in the pauses
    between tasks, so a task waits for one step at most."""
    # If memory runs out, the kernel spares the broker.
    prefer_as_oom_victim()
    keep_big_blocks_on_the_heap()
    collect_garbage_rarely()
    gc.freeze()
    gc.enable()
    broker = socket.socket(fileno=0)
    threading.Thread(target=_exit_on_hangup, args=(broker,), daemon=True).start()
    tasks = broker.makefile("rb")
    trim_at_s = None
    with contextlib.suppress(ConnectionError):
        while len(prefix := tasks.read(LENGTH.size)) == LENGTH.size:
            [length] = LENGTH.unpack(prefix)
            if len(task := tasks.read(length)) < length:
                return
            begin_s = time.monotonic()
            result = run_task(task)
            end_s = time.monotonic()
            broker.sendall(LENGTH.pack(len(result)) + result)
            del task, result
            # The broker sends one task at a time, so the buffer cannot hold the next one.
            if idle_steps is not None and _advance(idle_steps, broker):
                idle_steps = None
            if trim_at_s is None and end_s - begin_s > _LARGE_TASK_S:
                trim_at_s = end_s + _TRIM_DELAY_S
            if trim_at_s and (end_s > trim_at_s or not _has_input(broker, _TRIM_PAUSE_S)):
                gc.collect()
                trim_heap()
                trim_at_s = None


def _advance(steps: Iterator[None], broker: socket.socket) -> bool:
    """Take steps during a pause. Returns True if none is left."""
    if _has_input(broker, _IDLE_S):
        return False
    return not any(_has_input(broker, 0) for _ in steps)


def _has_input(broker: socket.socket, timeout_s: float) -> bool:
    readable, _, _ = select.select([broker], [], [], timeout_s)
    return bool(readable)


def _exit_on_hangup(broker: socket.socket) -> None:
    """Abandon the current task if the broker dies. It might otherwise write to a log directory
    that a restarted broker has already recovered."""
    poll = select.poll()
    poll.register(broker, select.POLLHUP)
    poll.poll()
    os._exit(0)
