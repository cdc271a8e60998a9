"""Helpers for campaigns: the result line, progress messages, and the CPU and memory of
processes."""

import json
import os
import subprocess
import sys
import time
from collections.abc import Collection
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[1]
_PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")


def commit() -> str:
    """Return the current commit, with ``-dirty`` if the working tree differs from it."""
    described = subprocess.run(
        ["git", "describe", "--always", "--dirty", "--abbrev=12"],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    )
    return described.stdout.strip() or "unknown"


def print_result(result: dict[str, Any]) -> None:
    """Print the last line of stdout: one JSON object, with the commit."""
    sys.stderr.flush()
    print(json.dumps({"commit": commit(), **result}), flush=True)


def progress(text: str) -> None:
    """Print a progress message to stderr."""
    print(text, file=sys.stderr, flush=True)


def cpu_seconds(pid: int) -> float:
    """User and system time of a process so far, seconds. Raises OSError if it is gone."""
    # This is the clock that clock_getcpuclockid(3) returns on Linux. Python lacks that function,
    # and the times in /proc/PID/stat advance only in steps of 10 ms.
    return time.clock_gettime(~pid << 3 | 2)


def rss_megabytes(pid: int) -> float:
    """Resident memory of a process, MB (10^6 bytes). Raises OSError if it is gone."""
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * _PAGE_BYTES / 1e6


def integer(name: str, default: int) -> int:
    """Return an integer from an environment variable, which is how make passes its variables."""
    return int(os.environ.get(name) or default)


def selection(variable: str, known: Collection[str]) -> list[str]:
    """Return the names that a variable selects, or all names. Exits if a name is unknown."""
    chosen = (os.environ.get(variable) or ",".join(known)).split(",")
    if unknown := set(chosen) - set(known):
        sys.exit(f"{variable}: unknown {', '.join(unknown)}; known: {', '.join(known)}")
    return chosen
