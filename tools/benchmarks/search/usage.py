"""Samples the memory of a server and its workers, and the CPU time of its sealing workers."""

import re
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.cluster.process_status import children, cpu_seconds

_INTERVAL_S = 0.2
# This leaves out the files that a process has mapped, which the kernel can drop.
_ANONYMOUS_KIB = re.compile(r"^RssAnon:\s+(\d+)", re.MULTILINE)
_SEALING_PACKAGE = "millstream_server.sealing"


class ServerUsage:
    """The CPU time and memory that a server has used since the sampling began."""

    def __init__(self, pid: int) -> None:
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
        kibibytes = 0
        for pid in (self._pid, *children(self._pid)):
            with suppress(OSError):  # A worker has exited meanwhile.
                kibibytes += sum(map(int, _ANONYMOUS_KIB.findall(_read(pid, "status"))))
                if _SEALING_PACKAGE in _read(pid, "cmdline"):
                    self._sealing_s_by_pid[pid] = cpu_seconds(pid)
        self.peak_megabytes = max(self.peak_megabytes, kibibytes * 1024 / 1e6)


@contextmanager
def sampled_usage(pid: int) -> Iterator[ServerUsage]:
    """Sample a server's usage in a thread during the block, and once more at its end."""
    usage = ServerUsage(pid)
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
