"""The pytest plugin of ``make test NAME=paused``: pauses the tests at random, as a busy machine
does."""

import os
import random
import signal
import subprocess
import sys
import time
from collections.abc import Iterator

import pytest

_RUNNING_S_MEAN = 0.04
_PAUSE_S_RANGE = (0.03, 0.25)


@pytest.fixture(autouse=True, scope="session")
def paused_at_random() -> Iterator[None]:
    """Another process does it, because a paused one cannot wake itself."""
    with subprocess.Popen([sys.executable, "-m", "tests.pauses", str(os.getpid())]) as pauser:
        yield
        pauser.terminate()


def _keep_pausing(parent: int) -> None:
    while os.getppid() == parent:
        os.kill(parent, signal.SIGSTOP)
        try:
            time.sleep(random.uniform(*_PAUSE_S_RANGE))
        finally:
            os.kill(parent, signal.SIGCONT)
        time.sleep(random.expovariate(1 / _RUNNING_S_MEAN))


if __name__ == "__main__":
    # As an exception, so that the parent is never left paused.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    _keep_pausing(int(sys.argv[1]))
