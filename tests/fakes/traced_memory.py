"""Traces the memory that the code under test allocates."""

import itertools
import sys
import tracemalloc
from collections import deque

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
