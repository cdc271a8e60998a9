"""The time limit of every step, and the error that stops the run."""

from functools import partial

from tests.waiting import wait_until

TIMEOUT_S = 300
until = partial(wait_until, pause_s=0.5, timeout_s=TIMEOUT_S)


class MigrationError(Exception):
    """A step failed or did not finish in time."""
