"""Formats the tables and quantities of the reference."""

from collections.abc import Iterable

NOTE = "<!-- Generated from the code by `make generate NAME=reference`. Do not edit. -->"
_LARGER_UNITS = {
    "bytes": ((1024**3, "GiB"), (1024**2, "MiB"), (1024, "KiB")),
    "ms": ((86_400_000, "days"), (3_600_000, "hours"), (60_000, "minutes"), (1000, "s")),
}


def table(titles: Iterable[str], rows: Iterable[Iterable[str]]) -> str:
    titles = tuple(titles)
    lines = [titles, ("---",) * len(titles), *rows]
    escaped = ([cell.replace("|", "\\|") for cell in line] for line in lines)
    return "".join(f"| {' | '.join(cells)} |\n" for cells in escaped)


def readable(value: float, unit: str) -> str | None:
    """Express bytes or milliseconds in the largest unit that divides them, if there is one."""
    for size, name in _LARGER_UNITS.get(unit, ()):
        if value >= size and value % size == 0:
            count = int(value // size)
            return f"{count} {name.removesuffix('s') if count == 1 and name != 's' else name}"
    return None
