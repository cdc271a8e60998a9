"""The required literals of the records that have a field or a level."""

from collections.abc import Callable, Collection, Iterator

from millstream_server.logs.fields.extraction.layer_levels import CODED_LEVELS, level_literals
from millstream_server.logs.fields.extraction.names import FieldName
from millstream_server.logs.fields.spelling.requirements import (
    FormatLiteral,
    LevelNumbers,
    ParsedValue,
    RequiredLiteral,
    Requirements,
)
from millstream_server.logs.formats.table import TEXT_FORMATS
from millstream_server.logs.formats.text import NO_BREAK_SPACES

_STATUS = "status"
_USUAL = "200"
# Proxies write these if there was no response.
_WITHOUT_RESPONSE = ("0", "-1")


def required_for_field(
    field: FieldName, in_value: Requirements, accepts: Callable[[str], object] | None
) -> Requirements:
    """Return the literals of a record in which a field has a value with some literals. A test that
    the value passes may narrow them."""
    if not field.is_in_record:
        return ()
    decoding = list(map(FormatLiteral, field.decoding_literals))
    of_value: Requirements = [
        [*map(_without_brackets, literals), *decoding] for literals in in_value
    ]
    if not field.stored_names:
        return of_value
    of_statuses = _status_literals(accepts) if accepts and field.name == _STATUS else None
    of_formats = of_statuses or list(map(FormatLiteral, field.format_literals))
    # A line may have a no-break space where the literal of its format has a space.
    spaces = NO_BREAK_SPACES if any(b" " in each.text for each in of_formats) else ()
    return [*of_value, [*field.stored_names, *of_formats, *spaces, ParsedValue(field.names)]]


def unnamed_level_literals(ranks: Collection[int]) -> Iterator[RequiredLiteral]:
    """Yield the literals of the records that have one of some levels without spelling its name."""
    for key, coded in CODED_LEVELS.items():
        if numbers := frozenset(text for text, rank in coded.items() if rank in ranks):
            yield LevelNumbers(key, numbers)
    yield from (FormatLiteral(*literal) for literal in level_literals(ranks))
    yield from NO_BREAK_SPACES
    yield ParsedValue(ranks=frozenset(ranks))


def _without_brackets(literal: RequiredLiteral) -> RequiredLiteral:
    """The structured data of syslog has a backslash before each closing bracket in a value."""
    return max(literal.split("]"), key=len) if isinstance(literal, str) else literal


def _status_literals(accepts: Callable[[str], object]) -> list[FormatLiteral] | None:
    """Return the literals of the text formats whose status is accepted, or None if looking for the
    status would not exclude most lines.

    An access line does not spell the name ``status``, so a condition on that field would have to
    parse all such lines. But the table of formats knows the bytes around a status, and few lines
    have an unusual one. For ``status>=500``, only the lines with a text such as ``" 502`` are
    parsed.
    """
    if any(map(accepts, (_USUAL, *_WITHOUT_RESPONSE))):
        return None
    accepted = filter(accepts, (f"{number:03d}" for number in range(1000)))
    first_digits = "".join(sorted({status[0] for status in accepted}))
    if not first_digits:
        return None
    literals = []
    for row in TEXT_FORMATS:
        if row.codes and row.codes.group == _STATUS:
            pattern = row.codes.context % rf"[{first_digits}]\d\d"
            literals.append(FormatLiteral(row.literal.encode(), pattern.encode()))
        elif _STATUS in row.groups.values():
            literals.append(FormatLiteral(row.literal.encode()))
    return list(dict.fromkeys(literals))
