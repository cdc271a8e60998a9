"""Times searches, checks their hits, and compares the figures with their targets."""

import statistics
import time
from collections.abc import Callable, Mapping
from typing import Any

from tools.figures import progress

_TURNS_PER_RUN = 5


class WrongHitsError(Exception):
    """A search returned another number of hits than its log contains."""


class Report:
    """Collects the rows and the verdicts, and prints each one as it arrives."""

    def __init__(self, repeat: int) -> None:
        self.rows: list[dict[str, Any]] = []
        self.targets: list[dict[str, Any]] = []
        self._repeat = repeat

    def timed(
        self,
        name: str,
        work: Callable[[], int],
        hits: int,
        megabytes: float = 0,
        *,
        once: bool = False,
    ) -> float:
        """Return the median seconds of ``work``, which returns its number of hits. Raises
        WrongHitsError."""
        seconds = statistics.median(
            _run(name, work, hits) for _ in range(1 if once else self._repeat)
        )
        speed = {"megabytes_per_second": round(megabytes / seconds)} if megabytes else {}
        self.add(name, seconds=round(seconds, 4), hits=hits, **speed)
        return seconds

    def timed_in_turns(self, works: Mapping[str, Callable[[], int]], hits: int) -> list[float]:
        """Like ``timed``, but alternate many short runs, so that noise affects all works alike."""
        turns = [
            [_run(name, work, hits) for name, work in works.items()]
            for _ in range(_TURNS_PER_RUN * self._repeat)
        ]
        medians_s = [statistics.median(runs_s) for runs_s in zip(*turns, strict=True)]
        for name, seconds in zip(works, medians_s, strict=True):
            self.add(name, seconds=round(seconds, 4), hits=hits)
        return medians_s

    def add(self, name: str, **figures: float) -> None:
        """Add a row."""
        self.rows.append({"name": name, **figures})
        progress(f"{name:<54}" + "  ".join(f"{key}={value}" for key, value in figures.items()))

    def at_least(self, name: str, value: float, limit: float) -> None:
        """Add a target with a lower limit."""
        self._judge(name, value, f"at least {limit:.3g}", is_met=value >= limit)

    def at_most(self, name: str, value: float, limit: float) -> None:
        """Add a target with an upper limit."""
        self._judge(name, value, f"at most {limit:.3g}", is_met=value <= limit)

    def print_targets(self) -> None:
        """Print whether each target is met."""
        for one in self.targets:
            verdict = "met" if one["met"] else "MISSED"
            print(f"{verdict:<8}{one['name']}: {one['value']} ({one['target']})")

    def _judge(self, name: str, value: float, target: str, *, is_met: bool) -> None:
        self.targets.append(
            {"name": name, "value": round(value, 3), "target": target, "met": is_met}
        )


def _run(name: str, work: Callable[[], int], hits: int) -> float:
    begin_s = time.perf_counter()
    found = work()
    if found != hits:
        raise WrongHitsError(f"{name}: {found} hits instead of {hits}")
    return time.perf_counter() - begin_s
