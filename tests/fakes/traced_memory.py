"""Traces the memory that the code under test allocates."""

import itertools
import sys
import tracemalloc


def start_tracing():
    """Start ``tracemalloc`` just after Python has rebuilt its table of interned strings.

    The table has several megabytes in a test process. Any new path or name can trigger a rebuild,
    which would count as memory of the code under test.
    """
    tracemalloc.start()
    for number in itertools.count():
        before, _ = tracemalloc.get_traced_memory()
        sys.intern(f"filler-{number}")
        if tracemalloc.get_traced_memory()[0] - before > 100_000:
            break
    tracemalloc.clear_traces()
