"""Starts a workload in its own process, so that its CPU time can be measured separately."""

import json
import subprocess
import sys
from collections.abc import Sequence
from typing import Any

from tests.repository import ROOT

_TIMEOUT_S = 600


def run_client(
    module: str,
    workload: str,
    parameters: dict[str, Any],
    python: Sequence[str] = (sys.executable,),
) -> dict[str, Any]:
    """Run a workload from a module of ``tools.benchmarks``, and return the row that it prints.
    Raises RuntimeError with its stderr if it fails."""
    done = subprocess.run(
        [*python, "-m", f"tools.benchmarks.{module}", workload, json.dumps(parameters)],
        cwd=ROOT,
        capture_output=True,
        text=True,
        timeout=_TIMEOUT_S,
        check=False,
    )
    if done.returncode:
        raise RuntimeError(f"{workload} of {module} failed:\n{done.stderr[-4000:]}")
    row: dict[str, Any] = json.loads(done.stdout.splitlines()[-1])
    return row
