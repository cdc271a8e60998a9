"""The result of testing one mutant."""

from dataclasses import dataclass
from typing import Literal


@dataclass(frozen=True, slots=True)
class Trial:
    """The RESUME file stores it as a line of JSON."""

    # A mutant is invalid if it also breaks a schedule without faults, or if its test does not pass
    # without it.
    verdict: Literal["caught", "missed", "invalid"]
    # Explains the verdict.
    detail: str
    # The seed that caught the mutant in the simulation.
    seed: int | None = None
