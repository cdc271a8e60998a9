"""Memory settings for a server: large blocks stay on the heap, and garbage collection runs rarely.

By default glibc gets new pages from the kernel for every block above 128 KiB, and returns them
immediately. With messages of 256 KiB, the page faults cost more than handling the messages: a
server received 160 MB/s, and 520 MB/s without them. With higher thresholds such blocks stay on the
heap. The environment variables ``MALLOC_MMAP_THRESHOLD_`` and ``MALLOC_TRIM_THRESHOLD_`` do the
same.
"""

import gc
import os
from collections.abc import Callable

from millstream_server.runtime.system.platform import (
    collapse_to_huge_pages,
    set_allocator_thresholds,
    trim_heap,
    use_one_allocator_arena,
)

# 32 MiB is the largest that glibc accepts.
MMAP_THRESHOLD_BYTES = 32 * 1024 * 1024
TRIM_THRESHOLD_BYTES = 256 * 1024 * 1024
_TRIM_PERIOD_S = 10.0
# A huge page is resident as a whole, so only memory that is nearly full moves to one.
_HUGE_PAGE_USED_PART_MIN = 0.75

# The number of new containers that triggers a collection, and the number of collections of each
# generation that triggers a collection of the next older generation.
# `make bench NAME=partitions` measures how fast a broker opens thousands of partitions.
_GARBAGE_THRESHOLDS = (100_000, 20, 50)
# A collection blocks the event loop for about 2 µs per container. With the thresholds above, that
# can be longer than Raft's election timeout.
_SERVING_THRESHOLDS = (25_000, 1, 40)


def collect_garbage_rarely() -> None:
    """Run Python's cycle collector less often. By default it runs for every 700 new containers. A
    broker has about a hundred per partition and creates few cycles, so the collector took a third
    of the time in which a broker opened thousands of partitions."""
    gc.set_threshold(*_GARBAGE_THRESHOLDS)


def skip_first_collection() -> None:
    """Freeze the objects of the next collection instead of scanning them. In a new process, they
    are mostly imported code, and the scan would stop a command for 35 ms to free almost nothing."""
    gc.callbacks.append(_freeze)


def _freeze(*_: object) -> None:
    """Exempt the existing objects from all collections, and let the next collection run."""
    if _freeze in gc.callbacks:
        gc.callbacks.remove(_freeze)
    gc.freeze()


def keep_collections_short() -> None:
    """Shorten the cycle collector's usual pauses, once a node has started. The objects that exist
    now, most of which are imported code, are never scanned again."""
    _freeze()
    gc.set_threshold(*_SERVING_THRESHOLDS)


def move_code_to_huge_pages() -> None:
    """Move the objects that exist now, most of which are imported code, to huge pages. Call this on
    a thread, once a node has started.

    A small request runs hundreds of functions once each, whose objects are spread over thousands of
    pages. Translating their addresses is slow, above all in a virtual machine. With huge pages, a
    push of 20 log lines took 6 % less CPU time.
    """
    collapse_to_huge_pages(_HUGE_PAGE_USED_PART_MIN)


def return_free_memory_regularly(call_later: Callable[[float, Callable[[], None]], object]) -> None:
    """Return free pages to the kernel every few seconds. Otherwise the heap would keep the size of
    the largest burst of requests. Call this before threads start: each would get a heap of its own,
    whose end glibc does not trim on request. Under the GIL, threads gain little from such heaps."""
    if "MALLOC_ARENA_MAX" not in os.environ:
        use_one_allocator_arena()

    def trim() -> None:
        trim_heap()
        call_later(_TRIM_PERIOD_S, trim)

    call_later(_TRIM_PERIOD_S, trim)


def keep_big_blocks_on_the_heap() -> bool:
    """Raise the thresholds, unless the operator has set them. Returns False if the C library does
    not support it."""
    if "MALLOC_MMAP_THRESHOLD_" in os.environ or "MALLOC_TRIM_THRESHOLD_" in os.environ:
        return True
    return set_allocator_thresholds(MMAP_THRESHOLD_BYTES, TRIM_THRESHOLD_BYTES)
