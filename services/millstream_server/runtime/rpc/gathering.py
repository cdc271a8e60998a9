"""Lets the requests of quiet senders wait for each other, and then runs them together.

A request that arrives alone pays for its own sync, replication and thread switches, and its code
runs several times slower after a pause. Requests that run in the same event loop iteration share
all of this. ``gathering_rules`` decides which requests wait.
"""

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable

from millstream_server.runtime.rpc.gathering_rules import Sender, WaitRules


class Gathering:
    """One per node, on the event loop."""

    def __init__(self, wait_ms_max: int) -> None:
        self._rules = WaitRules(wait_ms_max / 1000)
        self._loop = asyncio.get_running_loop()
        self._senders: defaultdict[str, Sender] = defaultdict(Sender)
        self._waiters: list[asyncio.Future[None]] = []
        self._timer: asyncio.TimerHandle | None = None

    async def run[Result](
        self,
        peer: str,
        size_bytes: int,
        timeout_s: float | None,
        serve: Callable[[], Awaitable[Result]],
    ) -> Result:
        """Serve a request of the connection with the address ``peer``, now or after a wait."""
        sender = self._senders[peer]
        now_s = self._loop.time()
        due_s = self._rules.due_s
        joins = self._rules.joins(sender, size_bytes, timeout_s, now_s)
        sender.open_count += 1
        try:
            if joins:
                waiter = self._loop.create_future()
                self._waiters.append(waiter)
                if self._rules.due_s < due_s:
                    self._release_in(self._rules.due_s - now_s)
                await _wait(sender, waiter)
            return await serve()
        finally:
            sender.open_count -= 1
            sender.ended_s = self._loop.time()

    def disconnected(self, peer: str) -> None:
        """Forget a connection, whose address a later one may have again."""
        self._senders.pop(peer, None)

    def stop(self) -> None:
        """Run the waiting requests now, and let no further request wait."""
        self._rules.turn_off()
        if self._waiters:
            self._release_in(0.0)

    def _release_in(self, delay_s: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._loop.call_later(delay_s, self._release)

    def _release(self) -> None:
        waiters = self._waiters
        self._waiters = []
        self._timer = None
        self._rules.end_wait()
        for waiter in waiters:
            if not waiter.cancelled():
                waiter.set_result(None)


async def _wait(sender: Sender, waiter: asyncio.Future[None]) -> None:
    sender.waiting_count += 1
    try:
        await waiter
    except asyncio.CancelledError:
        # A program may exit without reading its last response, and the wait must not cost it that
        # request. So the request begins now, and is cancelled as if it had not waited.
        task = asyncio.current_task()
        assert task is not None
        task.uncancel()
        task.cancel()
    finally:
        sender.waiting_count -= 1
