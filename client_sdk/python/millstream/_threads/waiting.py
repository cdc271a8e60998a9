"""A queue for any mix of OS threads and greenlets."""

import sys
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from queue import Empty

from millstream._threads.patching import original, threads_are_greenlets

_OsQueue = original("queue", "SimpleQueue")
# Every wait of a greenlet has a timer. Without one, gevent may conclude that nothing can wake the
# greenlet, because it does not know about OS threads. The length is arbitrary.
_GREENLET_WAIT_S = 60.0


class SimpleQueue[T]:
    """Like ``queue.SimpleQueue``, but a greenlet that waits lets the other greenlets run.

    ``put`` takes no lock, so signal handlers and finalizers may call it.
    """

    __slots__ = ("_items", "_wakers")

    def __init__(self) -> None:
        self._items = _OsQueue()
        # One function for each waiting greenlet. Any thread may call it.
        self._wakers: deque[Callable[[], object]] = deque()

    def put(self, item: T) -> None:
        """Add an item without waiting."""
        self._items.put(item)
        if self._wakers:
            self._wake_one_greenlet()

    def get(self, *, timeout: float | None = None) -> T:
        """Remove and return the oldest item. Raises ``queue.Empty`` after ``timeout`` seconds."""
        if threads_are_greenlets():
            return self._get_in_greenlet(timeout)
        item: T = self._items.get(timeout=timeout)
        return item

    def get_nowait(self) -> T:
        """Remove and return the oldest item, or raise ``queue.Empty``."""
        item: T = self._items.get_nowait()
        return item

    def qsize(self) -> int:
        """Return the number of items."""
        return int(self._items.qsize())

    def empty(self) -> bool:
        """Return True if there are no items."""
        return bool(self._items.empty())

    def _get_in_greenlet(self, timeout: float | None) -> T:
        try:
            with sys.modules["gevent"].Timeout(timeout, False):
                while True:
                    with suppress(Empty):
                        return self.get_nowait()
                    self._wait_in_greenlet()
            return self.get_nowait()
        finally:
            # This greenlet may have been killed after it was woken for an item.
            if not self._items.empty():
                self._wake_one_greenlet()

    def _wait_in_greenlet(self) -> None:
        woken = sys.modules["gevent.event"].Event()
        loop = sys.modules["gevent"].get_hub().loop
        waker = partial(loop.run_callback_threadsafe, woken.set)
        self._wakers.append(waker)
        try:
            if self._items.empty():  # An OS thread may have added an item just now.
                woken.wait(_GREENLET_WAIT_S)
        finally:
            with suppress(ValueError):  # ``put`` has removed it.
                self._wakers.remove(waker)

    def _wake_one_greenlet(self) -> None:
        with suppress(IndexError):
            self._wakers.popleft()()
