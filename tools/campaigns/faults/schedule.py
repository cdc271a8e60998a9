"""Draws the schedule of faults from a seed. This module does no I/O.

A quiet start is followed by periods that each use a random subset of the fault classes. A quarter
of the periods have no faults. The others have a fault about every five seconds.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from random import Random

QUIET_S = 10.0
PERIOD_S = 30.0
BETWEEN_S = (3.0, 7.0)
_QUIET_PERIODS = 0.25
_CLASSES_AT_ONCE = (1, 2, 3, 4)


@dataclass(frozen=True, slots=True)
class Planned:
    """One scheduled fault."""

    # Seconds after the start of the run.
    at_s: float
    name: str
    # The seed for the fault's own random choices.
    seed: int


def draw(seed: int, seconds: float, classes: Sequence[str]) -> list[Planned]:
    """Return the schedule of a campaign. Classes are dealt from a deck that is reshuffled when it
    runs out, so that every class recurs."""
    random = Random(seed)
    planned: list[Planned] = []
    pack: list[str] = []
    begin_s = QUIET_S
    while begin_s < seconds and classes:
        end_s = min(seconds, begin_s + PERIOD_S)
        if random.random() >= _QUIET_PERIODS:
            chosen: list[str] = []
            for _ in range(random.choice(_CLASSES_AT_ONCE)):
                if not pack:
                    pack = random.sample(list(classes), len(classes))
                chosen.append(pack.pop())
            at_s = begin_s + random.uniform(0, BETWEEN_S[0])
            # Inject each chosen class at least once, if the period is long enough.
            turns = list(chosen)
            while at_s < end_s:
                name = turns.pop(0) if turns else random.choice(chosen)
                planned.append(Planned(at_s, name, random.getrandbits(32)))
                at_s += random.uniform(*BETWEEN_S)
        begin_s = end_s
    return planned
