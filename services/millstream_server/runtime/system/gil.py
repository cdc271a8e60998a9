"""Keeps a long loop on a thread from delaying the event loop."""

import time
from collections.abc import Iterable, Iterator

# The bounds of the work between two pauses. The upper one is the interpreter's switch interval.
_WORK_S_MIN = 0.000_2
_WORK_S_MAX = 0.005
# With no pause at all, this thread would take the GIL again before a waiting thread has woken up.
_PAUSE_S = 0.000_05
_SLICE_BYTES = 128 * 1024


def sharing_gil[T](items: Iterable[T]) -> Iterator[T]:
    """Yield the items, and release the GIL frequently. Otherwise the event loop would wait 5 ms for
    it after each system call, of which a single request makes several.

    On a saturated machine, a thread that pauses waits milliseconds for a processor. It then works
    for half as long as it has waited, because it would otherwise hardly advance.
    """
    due_s = time.perf_counter() + _WORK_S_MIN
    for item in items:
        if (paused_s := time.perf_counter()) > due_s:
            time.sleep(_PAUSE_S)
            resumed_s = time.perf_counter()
            due_s = resumed_s + max(_WORK_S_MIN, min((resumed_s - paused_s) / 2, _WORK_S_MAX))
        yield item


def in_slices(*buffers: bytes | memoryview) -> Iterator[memoryview]:
    """Yield slices to hash or compress, with the same pauses. Such work releases the GIL, but a
    thread that wakes up on the same processor would wait for the end of the kernel's time slice."""
    return sharing_gil(
        memoryview(data)[position : position + _SLICE_BYTES]
        for data in buffers
        for position in range(0, len(data), _SLICE_BYTES)
    )
