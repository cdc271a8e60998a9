"""Reads the CPU time, the memory and the state of another process on Linux."""

import os
import signal
import time
from contextlib import suppress
from pathlib import Path

_PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")


def cpu_seconds(pid: int) -> float:
    """User and system time of a process so far, seconds. Raises OSError if it is gone."""
    # This is the clock that clock_getcpuclockid(3) returns on Linux. Python lacks that function,
    # and the times in /proc/PID/stat advance only in steps of 10 ms.
    return time.clock_gettime(~pid << 3 | 2)


def rss_megabytes(pid: int) -> float:
    """Resident memory of a process, MB (10^6 bytes). Raises OSError if it is gone."""
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * _PAGE_BYTES / 1e6


def pss_megabytes(pid: int) -> float:
    """Like ``rss_megabytes``, but each shared page is divided among its processes."""
    words = Path(f"/proc/{pid}/smaps_rollup").read_text().split()
    return int(words[words.index("Pss:") + 1]) * 1024 / 1e6 if words else 0


def written_bytes(pid: int) -> int:
    """The bytes of the pages that a process and its descendants have made dirty so far. The journal
    of the file system is not included. Raises OSError if the process is gone."""
    words = Path(f"/proc/{pid}/io").read_text().split()
    total = int(words[words.index("write_bytes:") + 1])
    for child in children(pid):
        with suppress(OSError):  # It has just exited.
            total += written_bytes(child)
    return total


def children(pid: int) -> list[int]:
    """The processes that a process's main thread has started. Raises OSError if it is gone."""
    return list(map(int, Path(f"/proc/{pid}/task/{pid}/children").read_text().split()))


def descendants(pid: int) -> list[int]:
    """The children of a process, and theirs. Raises OSError if the process is gone."""
    found = []
    for child in children(pid):
        with suppress(OSError):  # It has just exited.
            found += [child, *descendants(child)]
    return found


def own_workers(module: str) -> list[int]:
    """The running workers of the brokers in this process, by a part of their module's name."""
    found = []
    for parent in children(os.getpid()):
        if "worker_parent" in _command(parent):
            with suppress(OSError):
                found += [pid for pid in children(parent) if module in _command(pid)]
    return found


def _command(pid: int) -> str:
    try:
        return Path(f"/proc/{pid}/cmdline").read_text()
    except OSError:
        return ""


def is_asleep(pid: int) -> bool:
    """True if a process is neither running nor waiting for a disk. Raises OSError if it is gone."""
    return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] not in "RD"


def catches(pid: int, number: signal.Signals) -> bool:
    """True if a process has a handler for a signal."""
    try:
        status = Path(f"/proc/{pid}/status").read_text()
    except OSError:
        return False
    [caught] = [line.split()[1] for line in status.splitlines() if line.startswith("SigCgt:")]
    return bool(int(caught, 16) >> (number - 1) & 1)
