"""The level of a line, and the name under which it is shown."""

from millstream_server.logs.fields.extraction.members import as_text
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.own_values.values import LineValues
from millstream_server.logs.formats.level_names import rank_of, standard_name

LEVEL = LineField("level")


def usual_name(name: str) -> str:
    """Return the standard name of a level. Other names are returned unchanged."""
    rank = rank_of(name)
    return name if rank is None else standard_name(rank)


def named_rank(values: LineValues) -> int | None:
    """Return the rank for which the cell of a level stands. Patterns and Loki's labels have nothing
    but that cell, so for them, an event's ``"level": "error"`` names a level too."""
    return rank_of(values.main_text or "") if values.rank is None else values.rank


def shown_level(values: LineValues) -> str | None:
    """Return the name under which a level is shown. A custom level keeps its name."""
    written = "" if values.rank is None else as_text(values.own[0][1])
    return usual_name(written) if written[:1].isalpha() else values.main_text
