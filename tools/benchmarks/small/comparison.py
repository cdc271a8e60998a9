"""The settings and the results of one run of the benchmark."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median
from typing import Any

from tests.cluster.request_cost.versions import CHECKOUT, Version
from tools.benchmarks.report import number, table
from tools.figures import progress

KAFKA = "Kafka"
VICTORIA_LOGS = "VictoriaLogs"


@dataclass
class Comparison:
    """Collects the figures of every run, by row and by column."""

    baseline: Version
    repeat: int
    seconds: int
    megabytes: int
    # How many of the most called files and functions to list.
    functions: int
    # The folder of Kafka's programs, or None to leave Kafka out.
    kafka: Path | None
    # The binary of VictoriaLogs, or None to leave it out.
    victoria_logs: str | None
    # Text that is printed below the table.
    notes: list[str] = field(default_factory=list)
    _figures: dict[str, dict[str, list[float]]] = field(default_factory=dict)

    @property
    def versions(self) -> tuple[Version, Version]:
        return self.baseline, CHECKOUT

    def alternating[Side](self, sides: Sequence[Side]) -> Iterator[Side]:
        """Yield each side ``repeat`` times. The order is reversed in every other round, so that a
        machine that is getting faster or slower favors no side."""
        for round_number in range(self.repeat):
            yield from reversed(sides) if round_number % 2 else sides

    def add(self, column: str, figures: Mapping[str, float]) -> None:
        """Keep the figures of one run. Their keys name the rows."""
        for row, value in figures.items():
            self._figures.setdefault(row, {}).setdefault(column, []).append(value)
        progress("  ".join([column, *(f"{row}={number(one)}" for row, one in figures.items())]))

    def table(self, titles: Mapping[str, str]) -> str:
        """Return the rows that were measured, in the order of their titles."""
        names = [version.name for version in self.versions]
        columns: dict[str, dict[str, list[float]]] = {name: {} for name in (*names, "ratio")}
        for row, runs in self._figures.items():
            for column, values in runs.items():
                columns.setdefault(column, {})[row] = values
            if (ratio := self._ratio(row)) is not None:
                columns["ratio"][row] = [ratio]
        return table(columns, titles)

    def results(self) -> dict[str, Any]:
        """Return the medians, the ratio and the single runs of each row, for the result line."""
        keys = {
            self.baseline.name: "baseline",
            CHECKOUT.name: "checkout",
            KAFKA: "kafka",
            VICTORIA_LOGS: "victorialogs",
        }
        return {
            row: {
                **{keys[column]: round(median(values), 3) for column, values in runs.items()},
                "ratio": self._ratio(row),
                "runs": {keys[column]: [round(one, 3) for one in runs[column]] for column in runs},
            }
            for row, runs in self._figures.items()
        }

    def _ratio(self, row: str) -> float | None:
        """The median of this checkout divided by that of the baseline."""
        theirs, ours = (self._figures[row].get(version.name) for version in self.versions)
        return round(median(ours) / median(theirs), 3) if ours and theirs else None
