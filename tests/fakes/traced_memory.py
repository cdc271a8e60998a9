"""Traces the memory that the code under test allocates."""

import itertools
import sys
import time
import traceback
import tracemalloc
from collections import deque
from concurrent.futures import thread

# The strings that are interned, and freed again, between two looks at the memory.
_FILLERS = 1000


def start_tracing():
    """Start ``tracemalloc`` just after Python has rebuilt its table of interned strings.

    The table has several megabytes in a test process. Any new path or name can trigger a rebuild,
    which would count as memory of the code under test.
    """
    tracemalloc.start()
    for first in itertools.count(0, _FILLERS):
        before, _ = tracemalloc.get_traced_memory()
        deque(map(sys.intern, map(hex, range(first, first + _FILLERS))), maxlen=0)
        if tracemalloc.get_traced_memory()[0] - before > 100_000:
            break
    tracemalloc.clear_traces()


def stop_tracing():
    """Stop ``tracemalloc`` while no thread of an executor runs a job.

    Python crashes if tracing stops while a thread allocates without the GIL, as zlib does
    (https://github.com/python/cpython/issues/128679).
    """
    while any(map(_runs_job, sys._current_frames().values())):
        time.sleep(0.01)
    tracemalloc.stop()


def _runs_job(innermost):
    codes = (frame.f_code for frame, _ in traceback.walk_stack(innermost))
    return thread._WorkItem.run.__code__ in codes
