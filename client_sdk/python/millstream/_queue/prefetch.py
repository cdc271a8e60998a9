"""Decides how many jobs a worker asks for. No I/O.

A prefetched job waits for this worker while another worker may be idle, so slow handlers get only
as many jobs as they can start. Fast handlers would then spend their time waiting for the network,
so they get the jobs of the next 50 ms in advance. The estimate uses the time spent in handlers,
and not the rate of jobs, which is itself limited by the prefetch.
"""

_HORIZON_MS = 50
_JOBS_MAX = 2_000
_BYTES_MAX = 32 * 1024 * 1024
# The prefetch is at most this multiple of the jobs seen, because a few quick jobs prove little.
_TRUST = 4
# Older jobs lose half of their weight whenever the sample exceeds one of these sizes.
_SAMPLE_JOBS = 4_000
_SAMPLE_MS = 1_000


class Prefetch:
    """The recent speed of a worker's handlers."""

    def __init__(self, concurrency: int) -> None:
        self._concurrency = concurrency
        self._jobs = 0.0
        self._busy_ms = 0.0

    def add(self, jobs: int, busy_ms: int) -> None:
        """Note finished jobs, and the sum of their running times."""
        while self._jobs > _SAMPLE_JOBS or self._busy_ms > _SAMPLE_MS:
            self._jobs /= 2
            self._busy_ms /= 2
        self._jobs += jobs
        self._busy_ms += busy_ms

    def reset(self) -> None:
        """Forget the speed, because prefetched jobs could not start in time."""
        self._jobs = self._busy_ms = 0.0

    def wanted(self, held: int, job_bytes: int = 1) -> int:
        """Return how many jobs to ask for, if the worker has ``held`` running or waiting, and
        recent jobs had up to this size."""
        per_slot = int(_HORIZON_MS * self._jobs / (self._busy_ms + 1))
        jobs_max = min(_JOBS_MAX, _BYTES_MAX // job_bytes)
        ahead = min(per_slot * self._concurrency, int(_TRUST * self._jobs), jobs_max)
        free = self._concurrency + ahead - held
        # Asking for half keeps one request in flight while the jobs of the previous one run.
        portion = ahead // 2
        return min(free, self._concurrency + portion) if free > 0 and free >= portion else 0
