"""Makes glibc allocate large buffers on the heap.

By default, glibc requests every block above 128 KiB from the kernel, and returns it when it is
freed. A message of 256 KiB then costs 64 page faults when it is received, and 64 when it is sent.
The tuning saves a producer about 0.1 µs of CPU time per record of 200 bytes, and 0.6 µs per record
of 1 KiB. In exchange, the whole process keeps freed memory up to the trim threshold, so the
application must ask for it with ``tune.malloc=true``.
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
    except (OSError, AttributeError):  # not glibc
        return False
    mallopt.argtypes = (ctypes.c_int, ctypes.c_int)
    mallopt.restype = ctypes.c_int
    return bool(mallopt(_M_MMAP_THRESHOLD, _MMAP_BYTES) and mallopt(_M_TRIM_THRESHOLD, _TRIM_BYTES))
