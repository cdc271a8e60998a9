"""Finds and kills processes by session. Every server leads its own session, and some servers do
their work in child processes."""

import os
import signal
from collections.abc import Collection
from pathlib import Path

from tests.cluster.process_status import cpu_seconds


def processes_of(leaders: Collection[int]) -> list[int]:
    """Ids of the live processes in the sessions of these processes."""
    found = []
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit():
            try:
                state, _, _, session = (entry / "stat").read_text().rpartition(")")[2].split()[:4]
            except OSError:  # The process has exited.
                continue
            if int(session) in leaders and state != "Z":
                found.append(int(entry.name))
    return found


def cpu_seconds_of(processes: Collection[int]) -> float:
    """Return the CPU seconds that these processes have used, ignoring any that have exited."""
    total = 0.0
    for process in processes:
        try:
            total += cpu_seconds(process)
        except OSError:
            pass
    return total


def kill_session(leader: int) -> None:
    """SIGKILL to every process of a session that this benchmark started."""
    for process in processes_of([leader]):
        try:
            os.kill(process, signal.SIGKILL)
        except ProcessLookupError:
            pass
