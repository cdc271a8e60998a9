"""The processor time of a thread, without that of Python's cycle collector.

A collection takes up to 50 ms of whichever call happens to create the last container before it.
"""

import gc
import threading
import time
from functools import cache


class _Collections(threading.local):
    """The processor time that the current thread has spent in collections."""

    total_s = 0.0
    began_s = 0.0

    def note(self, phase: str, _: object) -> None:
        if phase == "start":
            self.began_s = time.thread_time()
        else:
            self.total_s += time.thread_time() - self.began_s


@cache
def _collections() -> _Collections:
    """Measure only from the first use, because a callback can swallow a command's Ctrl-C."""
    collections = _Collections()
    gc.callbacks.append(collections.note)
    return collections


def thread_work_time() -> float:
    """Like ``time.thread_time``, but stands still during a garbage collection."""
    return time.thread_time() - _collections().total_s
