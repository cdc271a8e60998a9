"""The names that logging libraries use for severity levels."""

import re

#: From the lowest level to the highest. The first name of a level is its usual one.
LEVELS = (
    ("trace", "trac", "trc", "trce", "verbose", "vrb", "finer", "finest"),
    ("debug", "debu", "dbg", "dbug", "fine"),
    ("info", "information", "informational", "inf"),
    ("success",),
    ("notice",),
    ("warning", "warn", "wrn"),
    ("error", "err", "erro", "severe"),
    ("critical", "crit", "fatal", "fata", "ftl", "dpanic"),
    ("alert",),
    ("emergency", "emerg", "panic"),
)
#: The index in ``LEVELS`` for each name.
RANKS = {name: rank for rank, names in enumerate(LEVELS) for name in names}
# The steps within a level: OpenTelemetry's ERROR2, Apache's trace8 and slog's ERROR+4.
_STEP = re.compile(r"([a-z]{3,13})(?:[1-8]|[-+][0-9]{1,2})")


def rank_of(name: str) -> int | None:
    """Return the index of a level in ``LEVELS``, or None if the name is not that of a level."""
    name = name.lower()
    rank = RANKS.get(name)
    if rank is not None:
        return rank
    name = name.strip()
    with_step = _STEP.fullmatch(name)
    return RANKS.get(with_step[1] if with_step else name)


def standard_name(rank: int) -> str:
    """Return the name under which a level is counted."""
    return LEVELS[rank][0].upper()


def is_level_field(name: str) -> bool:
    """True if a field holds the name of a severity level."""
    return name.rpartition(".")[2] in ("level", "severity", "levelname")
