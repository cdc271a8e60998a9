"""The time limit of every step, and the error that stops the run."""

import time
from collections.abc import Callable

TIMEOUT_S = 300


class MigrationError(Exception):
    """A step failed or did not finish in time."""


def until(condition: Callable[[], bool], what: str) -> None:
    """Wait until the condition holds. Raises MigrationError."""
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        if time.monotonic() > deadline:
            raise MigrationError(f"waited {TIMEOUT_S} s for {what}")
        time.sleep(0.5)
