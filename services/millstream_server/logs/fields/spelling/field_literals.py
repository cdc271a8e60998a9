"""The required literals of the records that have a field or a level."""

from collections.abc import Callable, Collection, Iterator

from millstream_server.logs.fields.layer_levels import CODED_LEVELS, level_literals
from millstream_server.logs.fields.names import FieldName
from millstream_server.logs.fields.spelling.requirements import (
    FormatLiteral,
    LevelNumbers,
    ParsedValue,
    RequiredLiteral,
    Requirements,
)
from millstream_server.logs.fields.spelling.status_literals import STATUS, status_literals


def required_for_field(
    field: FieldName, in_value: Requirements, accepts: Callable[[str], object] | None
) -> Requirements:
    """Return the literals of a record in which a field has a value with some literals. A test that
    the value passes may narrow them."""
    if not field.is_in_record:
        return ()
    decoding = list(map(FormatLiteral, field.decoding_literals))
    of_value: Requirements = [[*literals, *decoding] for literals in in_value]
    if not field.stored_names:
        return of_value
    of_statuses = status_literals(accepts) if accepts and field.name == STATUS else None
    of_formats = of_statuses or list(map(FormatLiteral, field.format_literals))
    return [*of_value, [*field.stored_names, *of_formats, ParsedValue(field.names)]]


def unnamed_level_literals(ranks: Collection[int]) -> Iterator[RequiredLiteral]:
    """Yield the literals of the records that have one of some levels without spelling its name."""
    for key, coded in CODED_LEVELS.items():
        if numbers := frozenset(text for text, rank in coded.items() if rank in ranks):
            yield LevelNumbers(key, numbers)
    yield from (FormatLiteral(*literal) for literal in level_literals(ranks))
    yield ParsedValue(ranks=frozenset(ranks))
