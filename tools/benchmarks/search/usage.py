"""Samples the memory of a server and its workers, and the CPU time of its sealing workers."""

import re
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.cluster.process_status import cpu_seconds, descendants

# The kernel walks through all pages of a process for each sample.
_INTERVAL_S = 0.5
_ANONYMOUS_KIB = re.compile(r"^Pss_Anon:\s+(\d+)", re.MULTILINE)
_SEALING_PACKAGE = "millstream_server.sealing"


def _anonymous_megabytes(pid: int) -> float:
    """Like ``pss_megabytes``, without the mapped files, which the kernel can drop."""
    return sum(map(int, _ANONYMOUS_KIB.findall(_read(pid, "smaps_rollup")))) * 1024 / 1e6


class ServerUsage:
    """The CPU time and memory that a server has used since the sampling began."""

    def __init__(
        self, pid: int, megabytes_of: Callable[[int], float] = _anonymous_megabytes
    ) -> None:
        self._megabytes_of = megabytes_of
        self._pid = pid
        self._sealing_s_by_pid: dict[int, float] = {}
        #: The highest sum over the server and its workers.
        self.peak_megabytes = 0.0

    @property
    def sealing_cpu_s(self) -> float:
        """The CPU time of the sealing workers, including their start."""
        return sum(self._sealing_s_by_pid.copy().values())

    def sample(self) -> None:
        """Read the current usage. Raises OSError if the server has exited."""
        megabytes = 0.0
        for pid in (self._pid, *descendants(self._pid)):
            with suppress(OSError):  # A worker has exited meanwhile.
                megabytes += self._megabytes_of(pid)
                if _SEALING_PACKAGE in _read(pid, "cmdline"):
                    self._sealing_s_by_pid[pid] = cpu_seconds(pid)
        self.peak_megabytes = max(self.peak_megabytes, megabytes)


@contextmanager
def sampled_usage(
    pid: int, megabytes_of: Callable[[int], float] = _anonymous_megabytes
) -> Iterator[ServerUsage]:
    """Sample a server's usage in a thread during the block, and once more at its end."""
    usage = ServerUsage(pid, megabytes_of)
    stopping = threading.Event()

    def sample_until_stopped() -> None:
        while not stopping.wait(_INTERVAL_S):
            usage.sample()

    thread = threading.Thread(target=sample_until_stopped)
    thread.start()
    try:
        yield usage
    finally:
        stopping.set()
        thread.join()
    usage.sample()


def _read(pid: int, name: str) -> str:
    return Path(f"/proc/{pid}/{name}").read_text()
