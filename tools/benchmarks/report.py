"""Collects the figures of a benchmark, compares them with their goals, and prints them."""

import os
import statistics
import time
from collections.abc import Mapping, Sequence
from typing import Any

from tools.figures import print_result, progress

# The value in each run, by the name of the figure.
Figures = Mapping[str, Sequence[float]]


class Report:
    """The figures so far. A benchmark that compares systems gives each system a column."""

    def __init__(self) -> None:
        self.columns: dict[str, dict[str, list[float]]] = {}
        self.goals: list[dict[str, Any]] = []
        self._begin_s = time.monotonic()

    @property
    def missed(self) -> list[str]:
        """The names of the goals that are missed."""
        return [goal["name"] for goal in self.goals if not goal["met"]]

    def add(
        self, name: str, *runs: float, column: str = "value", at_most: float | None = None
    ) -> None:
        """Add runs of a figure. ``at_most`` is a goal for their median."""
        self.columns.setdefault(column, {}).setdefault(name, []).extend(runs)
        progress(f"{name}: {_cell(runs)}")
        if at_most is not None:
            self.at_most(name, statistics.median(runs), at_most)

    def at_least(self, name: str, value: float, limit: float) -> None:
        """Add a goal with a lower limit."""
        self._judge(name, value, f"at least {number(limit)}", is_met=value >= limit)

    def at_most(self, name: str, value: float, limit: float) -> None:
        """Add a goal with an upper limit."""
        self._judge(name, value, f"at most {number(limit)}", is_met=value <= limit)

    def print(self, *notes: str, **details: Any) -> None:
        """Print the table, the goals, the notes, and the result line with ``details``."""
        print(table(self.columns), end="\n\n")
        for goal in self.goals:
            verdict = "met" if goal["met"] else "MISSED"
            print(f"{verdict:<8}{goal['name']}: {number(goal['value'])} ({goal['limit']})")
        print(*notes, sep="\n")
        run = {
            "seconds": round(time.monotonic() - self._begin_s),
            "load": round(os.getloadavg()[0], 1),
        }
        print_result({**details, **run, "figures": self.columns, "goals": self.goals})

    def _judge(self, name: str, value: float, limit: str, *, is_met: bool) -> None:
        self.goals.append({"name": name, "value": round(value, 3), "limit": limit, "met": is_met})


def number(value: float) -> str:
    """Format a value with three significant digits and thousands separators."""
    if value >= 1000:
        digits = 3 - len(str(round(value)))
        return f"{round(value, digits):,.0f}"
    if value >= 100:
        return f"{value:.0f}"
    return f"{value:.1f}" if value >= 10 else f"{value:.2f}"


def _cell(values: Sequence[float]) -> str:
    """The median, and the lowest and highest value if there are several."""
    if not values:
        return "–"
    median = number(statistics.median(values))
    if len(values) == 1:
        return median
    return f"{median} ({number(min(values))}–{number(max(values))})"


def table(columns: Mapping[str, Figures], titles: Mapping[str, str] | None = None) -> str:
    """Return a Markdown table. ``titles`` orders the figures and replaces their names."""
    measured = {name: name for figures in columns.values() for name in figures}
    rows = [["", *columns]]
    for name, title in (titles or measured).items():
        if name in measured:
            rows.append([title, *(_cell(figures.get(name, ())) for figures in columns.values())])
    widths = [max(len(row[at]) for row in rows) for at in range(len(rows[0]))]
    lines = [
        "| " + " | ".join(text.ljust(width) for text, width in zip(row, widths, strict=True)) + " |"
        for row in rows
    ]
    return "\n".join(
        [lines[0], "|" + "|".join("-" * (width + 2) for width in widths) + "|", *lines[1:]]
    )
