"""Keeps the lines that are logged when the exiting process can no longer send them."""

import threading

from millstream.logging.line import Line
from millstream.logging.problem_reporter import write_to_stderr
from millstream.logging.spool import Spool

# Python may have stopped a daemon thread while it held the lock.
_LOCK_WAIT_S = 0.05


class LateLines:
    """Writes lines to the spool for the next process, or else to stderr. Starts no thread.

    A fallback spool may vanish with its container, so its lines go to stderr as well.
    """

    def __init__(self, spool: Spool | None) -> None:
        self._spool = spool
        self._lock = threading.Lock()

    def measure_spool(self) -> None:
        """Count the lines that are in the spool already towards its limit."""
        if self._spool is not None:
            self._spool.scan()

    def put(self, line: Line) -> None:
        """Keep a line. Any thread may call this."""
        if self._spool is not None and self._lock.acquire(timeout=_LOCK_WAIT_S):
            try:
                if self._spool.append(line) and not self._spool.is_fallback:
                    return
            finally:
                self._lock.release()
        if threading.current_thread().daemon:
            return  # Python aborts if it has stopped a daemon thread that was writing to stderr
        text = line.value.decode(errors="replace")
        write_to_stderr(f"not delivered because the process is exiting: {text}")
