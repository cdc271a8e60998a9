"""Distinguishes a disk that hangs from a thread that only waits for the GIL."""

from collections.abc import Callable

from millstream_server.runtime.system.interfaces import Clock

# Shorter operations are never checked, and longer ones at most this often. It is below half of the
# shortest session timeout, which is when a node stops its heartbeats.
_CHECK_MS = 200


class DiskWatchdog:
    """The thread of a log directory needs the GIL to finish an operation, even if the disk
    responded long ago. So the event loop briefly releases the GIL before it reports a slow
    operation: a thread that waits only for the GIL then continues. This also covers a pause of the
    whole process."""

    def __init__(
        self, operation_ms: Callable[[], int], let_threads_run: Callable[[], None], clock: Clock
    ) -> None:
        """``operation_ms`` returns the age of the current disk operation. ``let_threads_run``
        blocks briefly without holding the GIL."""
        self._operation_ms = operation_ms
        self._let_threads_run = let_threads_run
        self._clock = clock
        self._checked_ms = clock.monotonic_ms()

    def stuck_ms(self) -> int:
        """Return for how long the disk has not responded."""
        now_ms = self._clock.monotonic_ms()
        if self._operation_ms() > _CHECK_MS and now_ms - self._checked_ms > _CHECK_MS:
            self._checked_ms = now_ms
            self._let_threads_run()
        return self._operation_ms()
