"""Shifts ``time.time_ns`` in every Python process that has this folder on its PYTHONPATH."""

import mmap
import os
import time

with open(os.environ["CLOCK_SHIFT_FILE"], "rb") as _file:
    _shift_ns = memoryview(mmap.mmap(_file.fileno(), 0, access=mmap.ACCESS_READ)).cast("q")
_real_time_ns = time.time_ns
time.time_ns = lambda: _real_time_ns() + _shift_ns[0]
