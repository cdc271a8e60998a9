"""Times searches, and checks their hits."""

import statistics
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from tests.cluster.process_status import cpu_seconds
from tools.benchmarks.report import Report

_TURNS_PER_RUN = 5


class WrongHitsError(Exception):
    """A search returned another number of hits than its log contains."""


class Timer:
    """Repeats searches, and adds their times to a report."""

    def __init__(self, report: Report, repeat: int) -> None:
        self._report = report
        self._repeat = repeat

    def timed(
        self,
        name: str,
        work: Callable[[], int],
        hits: int,
        megabytes: float = 0,
        *,
        once: bool = False,
    ) -> float:
        """Return the median seconds of ``work``, which returns its number of hits. Raises
        WrongHitsError."""
        runs_s = [_run(name, work, hits) for _ in range(1 if once else self._repeat)]
        if megabytes:
            self._report.add(f"{name}, MB/s", *(megabytes / seconds for seconds in runs_s))
        return self._add(name, runs_s)

    def timed_in_turns(self, works: Mapping[str, Callable[[], int]], hits: int) -> list[float]:
        """Like ``timed``, but alternate many short runs, so that noise affects all works alike."""
        turns = [
            [_run(name, work, hits) for name, work in works.items()]
            for _ in range(_TURNS_PER_RUN * self._repeat)
        ]
        return list(map(self._add, works, zip(*turns, strict=True)))

    def _add(self, name: str, runs_s: Sequence[float]) -> float:
        self._report.add(f"{name}, ms", *(1000 * seconds for seconds in runs_s))
        return statistics.median(runs_s)


def cpu_seconds_with_workers(pid: int) -> float:
    """Return the CPU time of a broker and its worker processes so far."""
    workers = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    return sum(map(cpu_seconds, (pid, *map(int, workers))))


def _run(name: str, work: Callable[[], int], hits: int) -> float:
    begin_s = time.perf_counter()
    found = work()
    if found != hits:
        raise WrongHitsError(f"{name}: {found} hits instead of {hits}")
    return time.perf_counter() - begin_s
