"""Keeps the workers of a broker from reaching the memory limit of its container or service.

At that limit, Kubernetes has the kernel kill the whole container (``memory.oom.group``). The
workers' parent therefore kills the largest worker shortly before. It measures the whole cgroup, so
the workers together may use whatever the broker and other processes leave free.

A resource limit cannot do this. It applies to each process alone, and counts reserved addresses.
"""

import math
import os
import signal
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from pathlib import Path

from millstream_server.runtime.system.platform import (
    anonymous_bytes,
    memory_quota,
    unreclaimable_bytes,
    usable_processors,
)

# An eighth of the limit, up to this size, stays free for mapped code and for growth between checks.
_RESERVE_BYTES_MAX = 256 * 2**20
_RESERVE_DIVISOR = 8
# More than one processor can fault in.
_GROWTH_BYTES_PER_S = 4 * 2**30
_PAUSE_MIN_S = 0.005
_PAUSE_MAX_S = 1.0


def spare_bytes(limit_bytes: float, used_bytes: int) -> float:
    """Return by how much a cgroup may grow before a worker must be killed."""
    return limit_bytes - min(limit_bytes / _RESERVE_DIVISOR, _RESERVE_BYTES_MAX) - used_bytes


def pause_s(spare: float, processors: int) -> float:
    """Return a time in which these processors cannot use up the spare bytes."""
    return min(max(spare / (_GROWTH_BYTES_PER_S * processors), _PAUSE_MIN_S), _PAUSE_MAX_S)


class MemoryGuard:
    """Runs in a signal handler, because the parent can have no threads, and may spend seconds in an
    import."""

    def __init__(self, cgroups: Sequence[Path], workers: Callable[[], Collection[int]]) -> None:
        """``workers`` returns the ids of this process's children that have not been reaped."""
        self._cgroups = cgroups
        self._workers = workers
        self._processors = usable_processors()
        #: The workers that this guard has killed. The caller removes them when it reaps them.
        self.victims: set[int] = set()

    def watch(self) -> None:
        """Check the memory for as long as there are workers. Call this after each fork."""
        if self._cgroups:
            signal.signal(signal.SIGALRM, lambda *_: self._check())
            signal.siginterrupt(signal.SIGALRM, False)
            signal.setitimer(signal.ITIMER_REAL, _PAUSE_MIN_S)

    def _check(self) -> None:
        if not (workers := self._workers()):
            return
        spare = math.inf
        with suppress(OSError):  # This process may have been moved, and the cgroup removed.
            spare = min(
                spare_bytes(memory_quota(each), unreclaimable_bytes(each)) for each in self._cgroups
            )
            if spare < 0:
                self._kill_largest([pid for pid in workers if pid not in self.victims])
        signal.setitimer(signal.ITIMER_REAL, pause_s(spare, self._processors))

    def _kill_largest(self, workers: Collection[int]) -> None:
        if workers:
            largest = max(workers, key=anonymous_bytes)
            self.victims.add(largest)
            os.kill(largest, signal.SIGKILL)
            # Until it has exited, its memory would condemn the next worker too.
            os.waitid(os.P_PID, largest, os.WEXITED | os.WNOWAIT)
