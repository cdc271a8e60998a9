"""Formats the results of benchmarks as Markdown tables."""

import statistics
from collections.abc import Sequence

ABSENT = "–"


def number(value: float) -> str:
    """Format a value with three significant digits and thousands separators."""
    if value >= 1000:
        digits = 3 - len(str(round(value)))
        return f"{round(value, digits):,.0f}"
    if value >= 100:
        return f"{value:.0f}"
    return f"{value:.1f}" if value >= 10 else f"{value:.2f}"


def cell(values: Sequence[float]) -> str:
    """The median, and the lowest and highest value if there are several."""
    if not values:
        return ABSENT
    median = number(statistics.median(values))
    if len(values) == 1:
        return median
    return f"{median} ({number(min(values))}–{number(max(values))})"


def markdown(rows: Sequence[Sequence[str]]) -> str:
    """Return a table whose first row is the header."""
    widths = [max(len(row[at]) for row in rows) for at in range(len(rows[0]))]
    lines = [
        "| " + " | ".join(text.ljust(width) for text, width in zip(row, widths, strict=True)) + " |"
        for row in rows
    ]
    return "\n".join(
        [lines[0], "|" + "|".join("-" * (width + 2) for width in widths) + "|", *lines[1:]]
    )
