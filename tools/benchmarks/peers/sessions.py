"""Processes by session: every server is started as the leader of a session of its own, and some
have children that do the work."""

import os
import signal
from collections.abc import Collection
from pathlib import Path

from tools.figures import cpu_seconds


def processes_of(leaders: Collection[int]) -> list[int]:
    """Ids of the live processes in the sessions of these processes."""
    found = []
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit():
            try:
                state, _, _, session = (entry / "stat").read_text().rpartition(")")[2].split()[:4]
            except OSError:  # it ended
                continue
            if int(session) in leaders and state != "Z":
                found.append(int(entry.name))
    return found


def cpu_seconds_of(processes: Collection[int]) -> float:
    """CPU time of these processes so far, seconds; nothing for those that ended."""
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
