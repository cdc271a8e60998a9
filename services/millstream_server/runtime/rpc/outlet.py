"""Sends the messages of a busy stream from callbacks, so that no task wakes for each message."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial
from typing import Any

from millstream_server.runtime.rpc.account import BYTES_OUT, UNLIMITED, Account
from millstream_server.runtime.rpc.rows import RequestStream
from millstream_server.runtime.system.soon import Soon
from millstream_server.runtime.transport.time_budget import Share


class Outlet:
    """The sending side of one stream. Use it only on the event loop.

    After ``wake``, it asks ``next_message`` for one message at the end of the event loop iteration,
    or as soon as the peer accepts more. Everything that became ready in the meantime therefore
    shares that message. If more remains to be sent, ``next_message`` must call ``wake`` again.
    """

    def __init__(
        self,
        stream: RequestStream,
        soon: Soon,
        next_message: Callable[[], Any | None],
        share: Share | None = None,
        account: Account = UNLIMITED,
    ) -> None:
        """If ``share`` is given, messages are built within that client's time budget. If
        ``account`` is given, the messages must be bytes, and count against its quota."""
        self._stream = stream
        self._account = account
        self._next_message = next_message
        self._share = share
        self.wake: Callable[[], None] = partial(
            soon.add, self._send if share is None else self._send_within_share
        )
        # Interrupts the body of ``open``. None while the outlet is not open.
        self._scope: asyncio.Timeout | None = None
        self._error: Exception | None = None
        # True while the peer accepts no more or exceeds its quota, and while a job waits for
        # the client's share of the time budget.
        self._blocked = False
        self._queued = False
        self._waiter: asyncio.Future[None] | None = None

    @asynccontextmanager
    async def open(self) -> AsyncIterator[None]:
        """Send messages during this context, whose body usually reads from the stream. If ``fail``
        is called or ``next_message`` raises an error, the context ends with that error. An outlet
        can be opened only once."""
        try:
            async with asyncio.timeout(None) as self._scope:
                self.wake()
                yield
            if self._error is not None:  # the body finished before it could be interrupted
                raise self._error
        except TimeoutError:
            if self._error is None:
                raise
            raise self._error from None
        finally:
            self._account.forget(self._drained)
            # Reference cycles would keep each finished call in memory until a full collection.
            self._scope = self._error = None
            self.wake = self._next_message = _nothing

    def fail(self, error: Exception) -> None:
        """Stop sending, and interrupt the body of ``open`` with this error."""
        scope, self._scope = self._scope, None
        if scope is not None:
            self._error = error
            scope.reschedule(0)

    async def until(self, condition: Callable[[], bool]) -> None:
        """Wait for a condition, which is checked again after each call of ``next_message``."""
        while not condition():
            self._waiter = asyncio.get_running_loop().create_future()
            try:
                await self._waiter
            finally:
                self._waiter = None

    def _send_within_share(self) -> None:
        assert self._share is not None
        if not self._queued:
            self._queued = True
            self._share.run(self._send)

    def _send(self) -> None:
        self._queued = False
        if self._blocked or self._scope is None:
            return
        account = self._account
        if account.limited and account.hold((BYTES_OUT,), self._drained):
            self._blocked = True
            return
        try:
            message = self._next_message()
            if account.limited and message is not None:
                account.charge(BYTES_OUT, len(message))
            if message is not None and not self._stream.write_now(message):
                self._blocked = True
                self._stream.when_drained(self._drained)
        except Exception as error:  # noqa: BLE001 - raised by ``open``
            self.fail(error)
        if self._waiter is not None and not self._waiter.done():
            self._waiter.set_result(None)

    def _drained(self) -> None:
        self._blocked = False
        self.wake()


def _nothing() -> None:
    """Replaces the callbacks of a closed outlet."""
