"""The severity levels of log lines, and the names that logging libraries use for them."""

from millstream_server.broker.search.query.folding import fold

#: From the lowest level to the highest. The first name of a level is its usual one.
LEVELS = (
    ("trace",),
    ("debug",),
    ("info", "information", "informational"),
    ("success",),
    ("notice",),
    ("warning", "warn"),
    ("error", "err", "severe"),
    ("critical", "crit", "fatal"),
    ("alert",),
    ("emergency", "emerg", "panic"),
)
# OpenTelemetry divides each level into four, such as ERROR, ERROR2, ERROR3 and ERROR4.
_RANKS = {
    name + step: rank
    for rank, names in enumerate(LEVELS)
    for name in names
    for step in ("", "2", "3", "4")
}


def rank_of(name: str) -> int | None:
    """Return the index of a level in ``LEVELS``, or None if the name is not that of a level."""
    return _RANKS.get(fold(name))


def usual_name(name: str) -> str:
    """Return the usual name of a level in upper case. Other names are returned unchanged."""
    rank = rank_of(name)
    return name if rank is None else LEVELS[rank][0].upper()
