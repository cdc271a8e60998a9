"""Waits for work that continues if the waiting task is cancelled."""

import asyncio
from collections.abc import Awaitable


def shield[T](work: Awaitable[T]) -> asyncio.Future[T]:
    """Like ``asyncio.shield``, but a failure is logged only if no caller ever retrieves it.

    Once a waiter has been cancelled, ``asyncio.shield`` logs the failure as an unhandled error,
    even if the other waiters handle it.
    """
    inner = asyncio.ensure_future(work)
    if inner.done():
        return inner
    outer: asyncio.Future[T] = inner.get_loop().create_future()

    def relay(_: object) -> None:
        if inner.cancelled():
            outer.cancel()
            return
        error = inner.exception()
        if outer.cancelled():
            return
        if error is None:
            outer.set_result(inner.result())
        else:
            outer.set_exception(error)

    inner.add_done_callback(relay)
    outer.add_done_callback(lambda _: inner.remove_done_callback(relay))
    return outer
