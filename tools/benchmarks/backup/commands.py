"""Runs the command line as an operator would."""

import subprocess
import sys

from tests.cluster.request_cost.versions import BenchmarkError


def millstream(*words: str) -> None:
    """Run a command at a low priority, because it does not usually share the producer's
    processors. Raises BenchmarkError if it fails."""
    command = ["nice", "-n", "19", sys.executable, "-m", "millstream_server.cli", *words]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    if result.returncode:
        raise BenchmarkError(f"millstream {' '.join(words)} failed: {result.stderr}")
