"""Limits how long readers wait for a store that does not respond."""

import asyncio
from collections.abc import Awaitable, Callable
from math import inf

from millstream_server.archive.manifests.loader import ManifestLoader
from millstream_server.archive.store.errors import StoreError, StoreErrorCause
from millstream_server.archive.store.interface import ObjectStore
from millstream_server.broker.replicas.context import BrokerContext

_DOWN = (StoreErrorCause.UNREACHABLE, StoreErrorCause.TIMEOUT, StoreErrorCause.BUSY)
# After one reader has waited in vain, the next ones wait only for this share of the time. A request
# for many partitions then fails about as quickly as a request for one.
_STALLED_SHARE = 0.05


class WatchedStore:
    """The archive, or the store of a backup. Use it on the event loop."""

    def __init__(
        self,
        context: BrokerContext,
        objects: ObjectStore,
        manifests: ManifestLoader,
        problem: Callable[[], StoreError | None] = lambda: None,
    ) -> None:
        """``problem`` returns the result of the store's latest check, if it has checks."""
        self._context = context
        self._problem = problem
        self.objects = objects
        self.url = objects.url
        self.manifests = manifests
        # When a reader last waited in vain, and the bytes that had been downloaded until then.
        self._stalled_s = -inf
        self._stalled_at_bytes = 0

    async def wait[T](self, download: Awaitable[T]) -> T:
        """Await the cache or the manifests for as long as any download completes from time to time.
        Otherwise raise StoreError."""
        context = self._context
        counters = self.objects.counters
        patience_s = context.config.archive.read_stall_ms / 1000
        known = self._problem()
        is_stalled = (known is not None and known.cause in _DOWN) or (
            counters.downloaded_bytes == self._stalled_at_bytes
            and context.loop_time() < self._stalled_s + patience_s
        )

        timer: asyncio.TimerHandle

        def check(downloaded_bytes: int) -> None:
            nonlocal timer
            if counters.downloaded_bytes == downloaded_bytes:
                timeout.reschedule(context.loop_time())
            else:
                timer = context.call_later(patience_s, check, counters.downloaded_bytes)

        first_s = patience_s * _STALLED_SHARE if is_stalled else patience_s
        timer = context.call_later(first_s, check, counters.downloaded_bytes)
        try:
            async with asyncio.timeout(None) as timeout:
                return await download
        except TimeoutError:
            if not is_stalled:  # Otherwise a slow archive would never get the full time again.
                self._stalled_s = context.loop_time()
                self._stalled_at_bytes = counters.downloaded_bytes
            message = str(known) if known else f"{self.url} does not respond"
            raise StoreError(StoreErrorCause.TIMEOUT, message) from None
        finally:
            timer.cancel()
