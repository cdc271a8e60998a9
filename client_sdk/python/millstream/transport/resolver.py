"""Resolves host names without the event loop's thread pool.

``loop.getaddrinfo`` fails in ``atexit`` handlers, and a lookup that hangs would delay the exit of
the process. Lookups are rare, so each runs in its own daemon thread.
"""

import asyncio
import contextlib
import os
import socket
import time
from typing import Any

from millstream._threads import BackgroundThread, OsThreadLock, for_this_thread

# (family, socket address), in the order in which to try them.
Addresses = list[tuple[int, Any]]

# A child that is forked during a lookup can inherit a lock of the C library, and then never
# resolves a name. So a fork waits for running lookups. The wait is limited, because a lookup that
# takes longer is waiting for a name server, and holds no such lock.
_FORK_WAIT_MS = 250
_fork_gate = OsThreadLock()
_running: set[object] = set()


def _before_fork() -> None:
    _fork_gate.acquire()
    for _ in range(_FORK_WAIT_MS):
        if not _running:
            break
        time.sleep(0.001)


def _after_fork_in_child() -> None:
    _running.clear()
    _fork_gate.release()


if hasattr(os, "register_at_fork"):  # not on Windows
    os.register_at_fork(
        before=_before_fork, after_in_parent=_fork_gate.release, after_in_child=_after_fork_in_child
    )


def _look_up(host: str, port: int, flags: int = 0) -> Addresses:
    lookup = object()
    try:
        with _fork_gate:
            _running.add(lookup)
        getaddrinfo = for_this_thread(socket, "getaddrinfo")
        found = getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=flags)
    finally:
        _running.discard(lookup)
    return list(
        dict.fromkeys((family, socket_address) for family, _, _, _, socket_address in found)
    )


async def resolve(host: str, port: int) -> Addresses:
    """The addresses of a host. Raises OSError."""
    if host.endswith(".invalid"):  # RFC 6761, section 6.4: fail without asking a name server
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
    with contextlib.suppress(OSError):
        return _look_up(host, port, socket.AI_NUMERICHOST)
    loop = asyncio.get_running_loop()
    result: asyncio.Future[Addresses] = loop.create_future()

    def deliver(found: Addresses | None, error: OSError | None) -> None:
        if result.done():  # the caller was cancelled
            return
        if found is None:
            result.set_exception(error or OSError("no address"))
        else:
            result.set_result(found)

    def run_lookup() -> None:
        found, failure = None, None
        try:
            found = _look_up(host, port)
        except OSError as error:
            failure = error
        with contextlib.suppress(RuntimeError):  # the loop was closed meanwhile
            loop.call_soon_threadsafe(deliver, found, failure)

    try:
        BackgroundThread(run_lookup, f"look up {host}").start()
    except RuntimeError:  # Python starts no more threads while the program exits
        return _look_up(host, port)
    return await result


async def connect(endpoint: socket.socket, socket_address: Any) -> None:
    """Connect a non-blocking socket to a resolved address. Raises OSError.

    uvloop's ``sock_connect`` resolves the address again, in libuv's thread pool. A child that is
    forked afterwards can crash at its exit, when libuv joins threads that only the parent has.
    """
    loop = asyncio.get_running_loop()
    if isinstance(loop, asyncio.BaseEventLoop):
        await loop.sock_connect(endpoint, socket_address)
        return
    with contextlib.suppress(BlockingIOError, InterruptedError):
        endpoint.connect(socket_address)
    writable = asyncio.Event()
    loop.add_writer(endpoint.fileno(), writable.set)
    try:
        await writable.wait()
    finally:
        loop.remove_writer(endpoint.fileno())
    if code := endpoint.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
        raise OSError(code, f"Connect call failed {socket_address}")


def split_address(address: str) -> tuple[str, int]:
    """(host, port) of ``host:port`` or ``[IPv6]:port``. Raises ValueError."""
    host, mark, port = address.rpartition(":")
    if not mark or not port.isdigit():
        raise ValueError(f"{address!r} is not host:port")
    return host.removeprefix("[").removesuffix("]"), int(port)
