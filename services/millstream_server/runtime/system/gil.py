"""Keeps a long loop on a thread from delaying the event loop."""

import time
from collections.abc import Iterable, Iterator

from millstream_server.runtime.system.interfaces import T

_TURN_S = 0.000_2
# With no pause at all, this thread would take the GIL again before a waiting thread has woken up.
_PAUSE_S = 0.000_05


def sharing_gil(items: Iterable[T]) -> Iterator[T]:
    """Yield the items, and release the GIL frequently. Otherwise the event loop would wait 5 ms for
    it after each system call, of which a single request makes several."""
    due_s = time.perf_counter() + _TURN_S
    for item in items:
        yield item
        if time.perf_counter() > due_s:
            time.sleep(_PAUSE_S)
            due_s = time.perf_counter() + _TURN_S
