"""Runs a range of seeded Raft schedules, and counts the violations that they find."""

import statistics
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any

from tests.fakes.raft_schedule import Schedule, play_out
from tests.fakes.raft_witness import Violation

_PROGRESS_EVERY_S = 30


@dataclass
class Finds:
    """The violations that a series of schedules found."""

    schedules: int = 0
    # For each violation, the numbers of the schedules that found it, counted from 1.
    found: dict[str, list[int]] = field(default_factory=lambda: defaultdict(list))

    def add(self, names: list[str]) -> None:
        """Count a schedule."""
        self.schedules += 1
        for name in names:
            self.found[name].append(self.schedules)

    def places(self) -> list[int]:
        """Return the numbers of the schedules that found any violation, counted from 1."""
        return sorted({place for places in self.found.values() for place in places})

    def result(self) -> dict[str, Any]:
        """Return the figures for the result line."""
        return {
            "schedules": self.schedules,
            "violations": {name: len(places) for name, places in sorted(self.found.items())},
            "median_seeds_to": {
                name: median_gap(places) for name, places in sorted(self.found.items())
            },
        }


def median_gap(places: list[int]) -> float:
    """Return the median number of schedules needed to find the next violation."""
    gaps = [place - before for before, place in zip([0, *places], places, strict=False)]
    return statistics.median(gaps)


class Campaign:
    """Seeds played one after another."""

    def __init__(self, make: Callable[[int], Schedule]) -> None:
        self._make = make
        self.all = Finds()
        self.by_nodes: dict[int, Finds] = defaultdict(Finds)
        self.events: Counter[str] = Counter()
        self.acknowledged = 0
        self.last_seed: int | None = None

    def play(self, seeds: Iterator[int]) -> None:
        """Run these seeds, or stop early at an interrupt."""
        said = time.monotonic()
        try:
            for seed in seeds:
                self.play_seed(seed)
                if time.monotonic() - said > _PROGRESS_EVERY_S:
                    said = time.monotonic()
                    print(f"{self.all.schedules} schedules, last seed {seed}", file=sys.stderr)
        except KeyboardInterrupt:
            print("interrupted", file=sys.stderr)

    def play_seed(self, seed: int) -> None:
        """Run the schedule of one seed."""
        schedule = self._make(seed)
        names: list[str] = []
        try:
            play_out(schedule)
        except Violation as violation:
            names = violation.name.split(" + ")
            print(f"seed {seed}, {schedule.initial_voters} voters: {violation}", file=sys.stderr)
        self.all.add(names)
        self.by_nodes[schedule.initial_voters].add(names)
        self.events.update(schedule.happened)
        self.acknowledged += len(schedule.cluster.acknowledged())
        self.last_seed = seed
