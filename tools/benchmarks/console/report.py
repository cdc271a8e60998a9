"""Collects the figures, and compares them with their goals."""

import os
from typing import Any

from tools.benchmarks.tables import markdown, number
from tools.figures import progress


class Report:
    """The figures so far. Each has the machine's load average at the time that it was added."""

    def __init__(self) -> None:
        self.rows: list[dict[str, Any]] = []

    @property
    def missed(self) -> list[str]:
        """The names of the figures that miss their goal."""
        return [row["name"] for row in self.rows if not row["met"]]

    def add(
        self,
        name: str,
        value: float,
        *,
        worst: float | None = None,
        at_most: float | None = None,
        at_least: float | None = None,
    ) -> None:
        """Add a figure. A goal applies to ``value``, and not to ``worst``."""
        goal, is_met = "", True
        if at_most is not None:
            goal, is_met = f"at most {number(at_most)}", value <= at_most
        if at_least is not None:
            goal, is_met = f"at least {number(at_least)}", value >= at_least
        self.rows.append(
            {
                "name": name,
                "value": round(value, 2),
                "worst": None if worst is None else round(worst, 2),
                "goal": goal,
                "met": is_met,
                "load": round(os.getloadavg()[0], 1),
            }
        )
        progress(f"{name}: {number(value)}")

    def table(self) -> str:
        """Return the figures as a Markdown table."""
        lines = [["figure", "value", "worst", "goal", "load average"]]
        for row in self.rows:
            worst = "" if row["worst"] is None else number(row["worst"])
            goal = row["goal"] and f"{row['goal']}: {'met' if row['met'] else 'MISSED'}"
            lines.append([row["name"], number(row["value"]), worst, goal, str(row["load"])])
        return markdown(lines)
