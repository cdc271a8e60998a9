"""Recognizes the names that logging libraries use for severity levels."""

from millstream._search.schema import LEVELS, RANKS
from millstream_server.logs.line.folding import fold

#: The field in which a line has OpenTelemetry's number for its level.
SEVERITY_NUMBER = "severity_number"
#: The index in ``LEVELS`` for each severity number, as JSON writes it. A level has four numbers.
SEVERITY_RANKS = {
    str(4 * index + step): RANKS[name]
    for index, name in enumerate(("trace", "debug", "info", "warn", "error", "fatal"))
    for step in (1, 2, 3, 4)
}


def rank_of(name: str) -> int | None:
    """Return the index of a level in ``LEVELS``, or None if the name is not that of a level."""
    return RANKS.get(fold(name))


def usual_name(name: str) -> str:
    """Return the usual name of a level in upper case. Other names are returned unchanged."""
    rank = rank_of(name)
    return name if rank is None else LEVELS[rank][0].upper()
