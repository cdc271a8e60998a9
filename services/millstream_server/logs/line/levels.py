"""The names that logging libraries use for severity levels, and the level of a line."""

from millstream_server.logs.line.fields import Field, Line, as_text
from millstream_server.logs.line.folding import fold

LEVEL = Field("level")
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
#: The index in ``LEVELS`` for each name. OpenTelemetry divides each level into four, such as ERROR,
#: ERROR2, ERROR3 and ERROR4.
RANKS = {
    name + step: rank
    for rank, names in enumerate(LEVELS)
    for name in names
    for step in ("", "2", "3", "4")
}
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


def line_rank(line: Line, field: Field) -> tuple[int | None, str]:
    """Return the rank of a line's level, and the text in the line that names the level.

    A line has one rank, so that an application's own field named ``level`` cannot change it. It is
    the first of these that is known: the field's first value, the severity number, a later value.
    """
    first, *later = field.texts(line) or [""]
    if (rank := rank_of(first)) is not None:
        return rank, first
    if field.name == LEVEL.name and line.is_structured:
        number = line.fields.get(SEVERITY_NUMBER)
        if isinstance(number, str) and number in SEVERITY_RANKS:
            return SEVERITY_RANKS[number], first
    for text in later:
        if (rank := rank_of(text)) is not None:
            return rank, text
    return None, ""


def level_name(line: Line, field: Field) -> str | None:
    """Return the name under which a line's level is shown and counted, if it has a level."""
    if type(name := line.fields.get(field.name)) is str:  # the usual case
        return usual_name(name)
    found = field.locate(line)
    if found and found[0][0] is not None:
        return usual_name(as_text(found[0][0]))
    rank, _ = line_rank(line, field)
    return field.first_text(line) if rank is None else LEVELS[rank][0].upper()
