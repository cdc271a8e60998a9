"""Lists the values that version 0.5.0 may have given a field.

That version also preferred a line's layers, but ranked its pairs, parameters and headers otherwise.
Where these disagree, each of them is possible.
"""

from millstream_server.logs.derived_fields.fields import (
    DURATION,
    DerivedField,
    DurationField,
    RouteField,
)
from millstream_server.logs.derived_fields.routes import PATH
from millstream_server.logs.fields.extraction.locations import (
    PAIR_SOURCES,
    FieldLocation,
    Kind,
    Occurrence,
    Role,
    Source,
)
from millstream_server.logs.fields.extraction.members import as_text
from millstream_server.logs.fields.extraction.occurrences import occurrences_of
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.own_values.values import NO_VALUES, LineValues
from millstream_server.logs.fields.parsing.keys import MESSAGE

_NEW_ALIASES = ("time_iso8601", "time_local")


def has_new_alias(field: LineField, location: FieldLocation) -> bool:
    """True if the name at a location did not stand for the field."""
    return location.alias > 0 and field.names[location.alias] in _NEW_ALIASES


def possible_values(field: LineField, line: ParsedLine, *, is_counted: bool) -> list[LineValues]:
    """Return the readings of a field for counts and levels, or else for conditions on its texts."""
    if isinstance(field, DurationField):
        return possible_values(LineField(DURATION), line, is_counted=is_counted)
    if isinstance(field, RouteField):
        return list(map(LineValues.computed, _possible_routes(field, line)))
    current = field.read(line)
    if isinstance(field, DerivedField) or not field.is_in_record:
        return [current]
    if any(has_new_alias(field, location) for location, _ in current.occurrences):
        known = [each for each in current.occurrences if not has_new_alias(field, each[0])]
        return [as_own(known), *(as_own([each]) for each in known)]
    found = _occurrences(field, line, current)
    if _has_rival_aliases(found) and not (is_counted and field.name in (MESSAGE, "level")):
        return [current, as_own(found), *(as_own([each]) for each in found)]
    if not is_counted:
        return [current, as_own(found), as_own(_without_hidden_headers(found))]
    if field.name == MESSAGE and (messages := line.message_and_trace() or line.messages()):
        return [LineValues.computed(messages[0])]
    if _is_from_program(field, line, current):
        return [current] if current.rank is not None else [current, as_own(found), *_levels(found)]
    rivals = [as_own([each]) for each in found if each[0].source is not Source.UNTRIMMED]
    return [current, *rivals, *([] if current.rank is not None else [as_own(found)])]


def possible_first_texts(field: LineField, line: ParsedLine) -> set[str | None]:
    """Return the texts that may have been a field's first value."""
    current = field.read(line)
    if isinstance(field, DerivedField):
        return {current.main_text}
    found = _occurrences(field, line, current)
    kinds = (
        [Kind.ZERO_ID] if _is_from_program(field, line, current) else [Kind.ZERO_ID, Kind.SCALAR]
    )
    texts = {
        as_text(value)
        for location, value in found
        if location.kind in kinds and location.source is not Source.UNTRIMMED
    }
    is_hidden = any(location.kind in (Kind.NULL, Kind.OBJECT) for location, _ in found)
    return {current.main_text, *texts, *([None] if is_hidden else [])}


def _possible_routes(field: RouteField, line: ParsedLine) -> set[str | None]:
    routes: set[str | None] = set()
    for name, source in field.sources.items():
        found: set[str | None] = set()
        for values in possible_values(source, line, is_counted=True):
            texts = values.own_texts
            if name == PATH and not isinstance(source, DerivedField):
                texts = [text for text in texts if not _is_path_parameter(text, line)]
            first, *others = field.values_in(name, texts) or [None]
            # The order of the later values was another one.
            found.update(filter(None, others) if first is None and any(others) else [first])
        routes |= found - {None}
        if None not in found:
            return routes
    return routes | {None}


def _is_path_parameter(path: str, line: ParsedLine) -> bool:
    starts = (start for start in ("?path=", "&path=") if start.encode() in line.value)
    return any(start + path in line.free_text for start in starts)


def _occurrences(field: LineField, line: ParsedLine, current: LineValues) -> list[Occurrence]:
    """Add the occurrences that are ignored today, but may not have been then."""
    found = current.found(with_mentions=True)
    if current is NO_VALUES or field.name == MESSAGE:
        return found
    for location, value in occurrences_of(field, line):
        is_of_format = location.source is Source.LAYER and location.depth > 0 and not location.alias
        is_alias = location.alias > 0 and location.source is not Source.LAYER
        may_count = (is_of_format and field.may_be_named_in(line.free_text)) or (
            (is_alias or location.rank is not None) and not _is_from_program(field, line, current)
        )
        if may_count and location.kind is not Kind.UNRELATED and (location, value) not in found:
            found.append((location, value))
    return found


def _is_from_program(field: LineField, line: ParsedLine, current: LineValues) -> bool:
    """True if the main value comes from a layer that both versions prefer to any other location."""
    if not current.own or current.own[0][0].kind is not Kind.SCALAR:
        return False
    location, _ = current.own[0]
    if field.name == "level":
        is_stated = location.source is Source.LAYER_LEVEL
        return is_stated and not line.layers[location.depth].format.is_wrapper
    return location.source is Source.LAYER


def _has_rival_aliases(found: list[Occurrence]) -> bool:
    """A zero ID, a parameter or an embedded pair could hide a value whose name is an alias."""
    has_zero_id = any(location.kind is Kind.ZERO_ID for location, _ in found)
    return (
        len(
            {
                location.alias
                for location, _ in found
                if has_zero_id or location.source in PAIR_SOURCES
            }
        )
        > 1
    )


def _without_hidden_headers(found: list[Occurrence]) -> list[Occurrence]:
    """Even a layer's custom level hid the text of a header with an alias as its name."""
    if not any(location.source is Source.LAYER for location, _ in found):
        return found
    return [each for each in found if not (each[0].source is Source.HEADER and each[0].alias)]


def _levels(found: list[Occurrence]) -> list[LineValues]:
    return [as_own([each]) for each in found if each[0].rank is not None]


def as_own(found: list[Occurrence]) -> LineValues:
    """Return the reading in which all of some occurrences are own values."""
    return LineValues(found, {location: Role.OWN for location, _ in found})
