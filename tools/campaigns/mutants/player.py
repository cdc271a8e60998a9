"""A process that runs schedules on request, so that it imports the packages only once.

``make mutants`` starts one for each copy of the packages. A request is a line of JSON on stdin, and
the response is a line on stdout with the names of the violations.
"""

import json
import os
import signal
import subprocess
import sys
from typing import Self

from tests.repository import ROOT

# A schedule that needs more CPU time is in an endless loop. A busy machine does not count.
_SCHEDULE_CPU_S_MAX = 120


class EndlessScheduleError(Exception):
    """A schedule did not finish, and the process has exited."""


class Player:
    """Controls the process. ``python_path`` takes precedence over the installed packages."""

    def __init__(self, python_path: str) -> None:
        environment = {**os.environ, "PYTHONPATH": python_path}
        # Every player would otherwise compile the simulator again.
        environment.pop("PYTHONDONTWRITEBYTECODE", None)
        self._process = subprocess.Popen(
            [sys.executable, "-m", "tools.campaigns.mutants.player"],
            cwd=ROOT,
            env=environment,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._process.kill()
        self._process.communicate()

    def violations(self, schedules: str, seed: int, *, faults: bool = True) -> list[str]:
        """Run the schedule of a seed. ``schedules`` is the SCHEDULES value of ``make sim``.
        Raises EndlessScheduleError, or RuntimeError if the process has failed."""
        process = self._process
        assert process.stdin is not None
        assert process.stdout is not None
        request = {"schedules": schedules, "seed": seed, "faults": faults}
        print(json.dumps(request), file=process.stdin, flush=True)
        response = process.stdout.readline()
        if response:
            return list(json.loads(response))
        if process.wait() == -signal.SIGVTALRM:
            raise EndlessScheduleError(f"{request} did not finish")
        raise RuntimeError(f"the simulator exited with code {process.returncode} at {request}")


def _serve() -> None:
    # The controlling process does not need the simulator.
    from tools.campaigns.simulation.sim import schedules_of
    from tools.campaigns.simulation.simulated import play

    for line in sys.stdin:
        request = json.loads(line)
        signal.setitimer(signal.ITIMER_VIRTUAL, _SCHEDULE_CPU_S_MAX)
        draw = schedules_of(request["schedules"], faults=request["faults"])
        print(json.dumps(sorted(play(draw(request["seed"])).names)), flush=True)


if __name__ == "__main__":
    _serve()
