"""Retries the steps of a round while the archive fails only some of its requests.

A new attempt of the round is no substitute. It takes a new cut, for which every active partition
must be copied again. If each of 30 copies fails one time in five, hardly any attempt succeeds.
"""

import asyncio
from collections.abc import Awaitable, Callable

from millstream_server.archive.store.errors import StoreError, StoreErrorCause
from millstream_server.runtime.system.interfaces import Clock

# The store itself retries for long while it is BUSY.
_TRANSIENT = (StoreErrorCause.UNREACHABLE, StoreErrorCause.TIMEOUT, StoreErrorCause.FAILED)
# Both are arbitrary. A final cut delays sealing, so an outage must end the attempt soon.
_PATIENCE_MS = 2_000
_PAUSE_S = 0.05


class StoreRetries:
    """Retries steps until none of them has succeeded for a while. During an outage, the
    remaining steps then fail without retries."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        # None if no step has failed since the last success.
        self._deadline_ms: int | None = None

    async def run[T](self, step: Callable[[], Awaitable[T]]) -> T:
        """Return the result of a step that is safe to repeat, or raise its last error."""
        while True:
            try:
                result = await step()
            except StoreError as error:
                now_ms = self._clock.monotonic_ms()
                if self._deadline_ms is None:
                    self._deadline_ms = now_ms + _PATIENCE_MS
                if error.cause not in _TRANSIENT or now_ms >= self._deadline_ms:
                    raise
            else:
                self._deadline_ms = None
                return result
            await asyncio.sleep(_PAUSE_S)
