"""Makes glibc allocate large buffers on the heap.

By default, glibc returns the free end of its heap to the kernel, and using that memory again costs
a page fault for every 4 KiB. The clients avoid most of these faults by copying little, and the
tuning removes the rest. In exchange, the whole process keeps freed memory up to the trim threshold,
so the application must ask for it with ``tune.malloc=true``.
"""

import ctypes
import os

_M_TRIM_THRESHOLD = -1
_M_MMAP_THRESHOLD = -3
_MMAP_BYTES = 32 * 1024 * 1024  # the largest value that glibc accepts
_TRIM_BYTES = 128 * 1024 * 1024
# If the user has set one of these variables, malloc is left unchanged.
_ENVIRONMENT = ("MALLOC_MMAP_THRESHOLD_", "MALLOC_TRIM_THRESHOLD_")


def tune_malloc() -> bool:
    """Raise the thresholds of glibc's malloc. Returns True on success. Safe to call repeatedly."""
    if any(name in os.environ for name in _ENVIRONMENT):
        return False
    try:
        mallopt = ctypes.CDLL(None).mallopt
    except OSError, AttributeError:  # not glibc
        return False
    mallopt.argtypes = (ctypes.c_int, ctypes.c_int)
    mallopt.restype = ctypes.c_int
    return bool(mallopt(_M_MMAP_THRESHOLD, _MMAP_BYTES) and mallopt(_M_TRIM_THRESHOLD, _TRIM_BYTES))
