"""Times searches, and checks their results."""

import gc
import os
import reprlib
import statistics
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from tests.cluster.process_status import cpu_seconds, descendants
from tools.benchmarks.report import Report

_TURNS_PER_RUN = 5


class WrongHitsError(Exception):
    """A search returned other hits or counts than its log contains."""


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
        runs_s = [seconds_of(name, work, hits) for _ in range(1 if once else self._repeat)]
        if megabytes:
            self._report.add(f"{name}, MB/s", *(megabytes / seconds for seconds in runs_s))
        return self._add(name, runs_s)

    def timed_in_turns(self, works: Mapping[str, tuple[Callable[[], int], int]]) -> list[float]:
        """Like ``timed``, but alternate many short runs, so that noise affects all works alike."""
        turns = [
            [seconds_of(name, work, hits) for name, (work, hits) in works.items()]
            for _ in range(_TURNS_PER_RUN * self._repeat)
        ]
        return list(map(self._add, works, zip(*turns, strict=True)))

    def _add(self, name: str, runs_s: Sequence[float]) -> float:
        self._report.add(f"{name}, ms", *(1000 * seconds for seconds in runs_s))
        return statistics.median(runs_s)


def seconds_of(name: str, work: Callable[[], object], expected: object) -> float:
    """Time one run. Raises WrongHitsError."""
    begin_s = time.perf_counter()
    found = work()
    seconds = time.perf_counter() - begin_s
    if found != expected:
        raise WrongHitsError(f"{name}: {reprlib.repr(found)} instead of {reprlib.repr(expected)}")
    return seconds


def cpu_seconds_of(work: Callable[[], object]) -> float:
    """Return the CPU time of one run in this process."""
    gc.disable()  # A collection would scan the whole corpus, which no worker holds.
    try:
        begin_s = time.process_time()
        work()
        return time.process_time() - begin_s
    finally:
        gc.enable()


def printed_lines(*command: str) -> int:
    """Run a program, and count the lines of its output."""
    # The output goes to a pipe, because grep stops at the first hit if it goes to /dev/null.
    return subprocess.check_output(command, env={**os.environ, "LC_ALL": "C"}).count(b"\n")


def worker_cpu_seconds(pid: int) -> float:
    """Return the CPU time of a broker's workers so far, including those that have exited."""
    while True:
        workers = descendants(pid)
        with suppress(OSError):  # A worker has exited meanwhile.
            return sum(map(_exited_cpu_seconds, [pid, *workers])) + sum(map(cpu_seconds, workers))


def _exited_cpu_seconds(parent_pid: int) -> float:
    # These fields are cutime and cstime of proc_pid_stat(5).
    ticks = Path(f"/proc/{parent_pid}/stat").read_text().rpartition(")")[2].split()[13:15]
    return sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK")


def cpu_seconds_with_workers(pid: int) -> float:
    """Return the CPU time of a broker and its workers so far."""
    return cpu_seconds(pid) + worker_cpu_seconds(pid)
