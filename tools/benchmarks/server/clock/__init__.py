"""Moves the wall clock of a node, so that weeks pass in minutes. The machine's clock stays."""

import mmap
import os
import sys
import time
from pathlib import Path

from tools.benchmarks.search.entries import NS_PER_MS

MINUTE_MS = 60_000
HOUR_MS = 60 * MINUTE_MS
DAY_MS = 24 * HOUR_MS


class ShiftedClock:
    """A clock that runs at the usual pace from the time to which it was last set."""

    def __init__(self, path: Path) -> None:
        """The processes share the shift through a new file at ``path``."""
        path.write_bytes(bytes(8))
        with path.open("r+b") as file:
            self._shift_ns = memoryview(mmap.mmap(file.fileno(), 0)).cast("q")
        folders = filter(None, [str(Path(__file__).parent), os.environ.get("PYTHONPATH")])
        #: The command ``millstream`` on this clock.
        self.program = (
            *("/usr/bin/env", f"PYTHONPATH={os.pathsep.join(folders)}", f"CLOCK_SHIFT_FILE={path}"),
            *(sys.executable, "-m", "millstream_server.cli"),
        )

    @property
    def shift_ms(self) -> int:
        """How far this clock is ahead of the machine's."""
        return self._shift_ns[0] // NS_PER_MS

    def now_ms(self) -> int:
        """Return the time since 1970."""
        return time.time_ns() // NS_PER_MS + self.shift_ms

    def set(self, time_ms: int) -> None:
        """Move the clock, also in the running processes."""
        self._shift_ns[0] = time_ms * NS_PER_MS - time.time_ns()
