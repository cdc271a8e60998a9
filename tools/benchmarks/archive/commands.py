"""Runs commands as an operator would."""

import subprocess
import sys

from tests.cluster.request_cost.versions import BenchmarkError


def run(*words: str) -> None:
    """Run a program at a low priority, because it does not usually share the producer's
    processors. Raises BenchmarkError if it fails."""
    command = ["nice", "-n", "19", *words]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    if result.returncode:
        raise BenchmarkError(f"{' '.join(words)} failed: {result.stderr}")


def millstream(*words: str) -> None:
    """Like ``run``, for the command line."""
    run(sys.executable, "-m", "millstream_server.cli", *words)
