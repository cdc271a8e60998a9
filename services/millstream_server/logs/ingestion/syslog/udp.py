"""The UDP port for syslog (RFC 5426). Each datagram is one message.

UDP has no backpressure, so messages wait in a bounded buffer, and are dropped if it is full. Each
sender has its own queue, so a flood or an offline partition does not block the other senders.
"""

import asyncio
import socket
from bisect import bisect_left
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from itertools import accumulate, groupby, islice, repeat
from operator import itemgetter
from typing import Any

from msgspec import Struct

from millstream_server.logs.ingestion.syslog.framing import TERMINATORS
from millstream_server.logs.ingestion.syslog.intake import (
    ReceivedMessages,
    SyslogIntake,
    stays_quiet,
)
from millstream_server.runtime.network.addresses import client_host
from millstream_server.runtime.system.platform import dropped_datagrams
from millstream_server.runtime.transport.client_tasks import start_client_task
from millstream_server.runtime.transport.listener import bind_sockets
from millstream_server.runtime.transport.peers import address_of
from millstream_server.runtime.transport.time_budget import TimeBudget

_DATAGRAM_BYTES_MAX = 65_535
_DATAGRAMS_PER_READ = 64
# Linux silently limits this to net.core.rmem_max.
_KERNEL_BUFFER_BYTES = 4 * 1024 * 1024
# The approximate memory of the objects for a message, and of a sender's task and queue.
_MESSAGE_OVERHEAD_BYTES = 128
_SENDER_OVERHEAD_BYTES = 8 * 1024
_KERNEL_CHECK_S = 1.0
_KERNEL_COUNTER_MODULUS = 2**32


class _SenderQueue(Struct):
    """The messages of one sender."""

    #: Each message with the wall time of its arrival in milliseconds.
    messages: deque[tuple[bytes, int]]
    arrived: asyncio.Event
    #: The memory that the sender uses, and the part of it that has left ``messages``.
    held_bytes: int = 0
    taken_bytes: int = 0

    def take(self, count_max: int, bytes_max: int) -> ReceivedMessages:
        """Remove the next messages. Implements ``Take``."""
        sizes = map(len, map(itemgetter(0), islice(self.messages, count_max)))
        ends = list(accumulate(sizes))
        if not ends:
            return (), ()
        count = min(len(ends), 1 + bisect_left(ends, bytes_max))
        texts, arrivals_ms = zip(*map(deque.popleft, repeat(self.messages, count)), strict=True)
        self.taken_bytes += _memory_bytes(texts)
        return texts, arrivals_ms


def _memory_bytes(texts: Sequence[bytes]) -> int:
    return sum(map(len, texts)) + len(texts) * _MESSAGE_OVERHEAD_BYTES


def fitting_messages(texts: list[bytes], free_bytes: int, held_bytes: int) -> list[bytes]:
    """Return the messages that a sender may add to its ``held_bytes``. It may hold as much as
    remains free, which leaves space for the other senders."""
    kept = []
    for text in texts:
        size = len(text) + _MESSAGE_OVERHEAD_BYTES
        if held_bytes + size <= free_bytes:
            kept.append(text)
            held_bytes += size
            free_bytes -= size
    return kept


class UdpPort:
    """Binds its port when it is created, and reads after ``start``."""

    def __init__(self, address: str, buffer_bytes: int, budget: TimeBudget) -> None:
        """Raises RuntimeError if the address cannot be used."""
        self._sockets = bind_sockets(address, socket.SOCK_DGRAM)
        for endpoint in self._sockets:
            with suppress(OSError):  # macOS rejects a size above its limit
                endpoint.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _KERNEL_BUFFER_BYTES)
        self._loop = asyncio.get_running_loop()
        self._buffer_bytes = buffer_bytes
        self._held_bytes = 0
        self._queues: dict[str, _SenderQueue] = {}
        # Source addresses can be forged, so all senders count as one client. Reading has a share of
        # its own, because the kernel's buffer is small.
        self._reading = budget.new_share()
        self._writing = budget.new_share()
        self._kernel_drops = 0
        self._timer: asyncio.TimerHandle | None = None
        self._intake: SyslogIntake
        #: The tasks that store messages.
        self.tasks: set[asyncio.Task[None]] = set()

    def start(self, intake: SyslogIntake) -> None:
        """Start to read datagrams."""
        self._intake = intake
        intake.reports.buffered.set_function(lambda: self._held_bytes)
        for endpoint in self._sockets:
            self._watch(endpoint)
        self._check_kernel()

    async def close(self, deadline_s: float) -> None:
        """Read the datagrams that have arrived, until the deadline at most, and close the port."""
        sockets = self._sockets
        if self._timer is not None:
            for endpoint in sockets:
                while self._receive(endpoint):
                    if self._loop.time() >= deadline_s:
                        reason = "the node stopped before it had read all datagrams"
                        self._intake.reports.note_drop("shutdown", "unknown", 1, reason)
                        break
                    await asyncio.sleep(0)
            self._timer.cancel()
            self._report_kernel_drops()
        self._sockets = []
        for queue in self._queues.values():
            queue.arrived.set()
        for endpoint in sockets:
            self._loop.remove_reader(endpoint)
            endpoint.close()

    def _watch(self, endpoint: socket.socket) -> None:
        self._loop.add_reader(endpoint, self._on_readable, endpoint)

    def _on_readable(self, endpoint: socket.socket) -> None:
        if self._reading.budget.behind:
            self._loop.remove_reader(endpoint)
            self._reading.queue(partial(self._read_deferred, endpoint))
        else:
            self._reading.run(partial(self._read, endpoint))

    def _read_deferred(self, endpoint: socket.socket) -> None:
        if not self._sockets:
            return
        if self._read(endpoint):
            self._reading.queue(partial(self._read_deferred, endpoint))
        else:
            self._watch(endpoint)

    def _read(self, endpoint: socket.socket) -> bool:
        """Read datagrams for one time slice. Returns True if more may be waiting."""
        while self._receive(endpoint):
            if self._reading.budget.time_is_up():
                return True
        return False

    def _receive(self, endpoint: socket.socket) -> bool:
        """Read some datagrams. Returns False if no more are waiting."""
        datagrams: list[tuple[bytes, Any]] = []
        with suppress(BlockingIOError):  # The list keeps the datagrams that were read before.
            sizes = repeat(_DATAGRAM_BYTES_MAX, _DATAGRAMS_PER_READ)
            datagrams.extend(map(endpoint.recvfrom, sizes))
        for address, group in groupby(datagrams, itemgetter(1)):
            trimmed = map(bytes.rstrip, map(itemgetter(0), group), repeat(TERMINATORS))
            if texts := list(filter(None, trimmed)):
                self._enqueue(texts, address)
        return len(datagrams) == _DATAGRAMS_PER_READ

    def _enqueue(self, texts: list[bytes], address: tuple[Any, ...]) -> None:
        host = address[0]
        queue = self._queues.get(host) or _SenderQueue(deque(), asyncio.Event())
        is_new = not queue.held_bytes
        overhead_bytes = _SENDER_OVERHEAD_BYTES if is_new else 0
        free_bytes = self._buffer_bytes - self._held_bytes - overhead_bytes
        kept = fitting_messages(texts, free_bytes, queue.held_bytes)
        if dropped := len(texts) - len(kept):
            reason = (
                "they arrive faster than they are stored: use TCP, or raise syslog.buffer.bytes"
            )
            self._intake.reports.note_drop("buffer_full", client_host(host), dropped, reason)
        if not kept:
            return
        queue.messages.extend(zip(kept, repeat(self._intake.now_ms())))
        queue.arrived.set()
        self._hold(queue, _memory_bytes(kept) + overhead_bytes)
        if is_new:
            self._queues[host] = queue
            task = start_client_task(self._writing, self._drain(queue, address))
            self.tasks.add(task)
            task.add_done_callback(self.tasks.discard)

    def _hold(self, queue: _SenderQueue, size: int) -> None:
        queue.held_bytes += size
        self._held_bytes += size

    async def _drain(self, queue: _SenderQueue, address: tuple[Any, ...]) -> None:
        try:
            caller = self._intake.caller_at(address_of(address))
            joiner = self._intake.new_joiner()
            while queue.messages or joiner.held_bytes:
                is_quiet = not queue.messages
                if is_quiet and self._sockets:
                    queue.arrived.clear()
                    is_quiet = await stays_quiet(queue.arrived, joiner)
                await self._intake.store_batch(caller, queue.take, joiner, is_quiet=is_quiet)
                stored_bytes = max(0, queue.taken_bytes - joiner.held_bytes)
                self._hold(queue, -stored_bytes)
                queue.taken_bytes -= stored_bytes
        finally:
            self._hold(queue, -queue.held_bytes)
            del self._queues[address[0]]

    def _check_kernel(self) -> None:
        self._timer = self._loop.call_later(_KERNEL_CHECK_S, self._check_kernel)
        self._report_kernel_drops()

    def _report_kernel_drops(self) -> None:
        before = self._kernel_drops
        self._kernel_drops = sum(map(dropped_datagrams, self._sockets))
        self._intake.reports.note_drop(
            "kernel",
            "unknown",
            (self._kernel_drops - before) % _KERNEL_COUNTER_MODULUS,
            "the kernel's UDP buffer was full: use TCP, or set net.core.rmem_max="
            f"{_KERNEL_BUFFER_BYTES} and restart the node",
        )
