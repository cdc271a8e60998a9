"""Evaluates the conditions that select the lines of a parser."""

from collections.abc import Iterable, Mapping, Sequence

from millstream_server.logs.fields.extraction.locations import (
    FieldLocation,
    LineShape,
    Source,
    traits_of,
)
from millstream_server.logs.fields.extraction.members import as_text
from millstream_server.logs.fields.extraction.occurrences import in_headers, in_layers
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.line_field import LineField, cached_field
from millstream_server.logs.fields.own_values.precedence import roles_of
from millstream_server.logs.fields.own_values.values import LineValues
from millstream_server.logs.formats.folding import fold
from millstream_server.logs.formats.table import TEXT_FORMATS
from millstream_server.logs.parsers.definitions.rule import FieldTest, ParserRule
from millstream_server.logs.parsers.matching.own_texts import source_layers

#: The values of one line that conditions test, by field.
ConditionTexts = Mapping[str, Sequence[str]]
# A line does not spell the values of these fields, such as the facility of syslog.
_DECODED_FIELDS = {row.decoded.name for row in TEXT_FORMATS if row.decoded}


def condition_texts(plain: ParsedLine, names: Iterable[str]) -> ConditionTexts:
    """Return the values of some fields in a line without parsers. If the line's source has a field,
    a sentence such as "calling service=billing" does not add a value."""
    texts = {}
    for field in map(cached_field, names):
        at_source = source_texts(_at_source(field, plain)) if field.is_only_found_by_name else []
        texts[field.name] = at_source or field.read(plain).texts(with_mentions=True)
    return texts


def source_texts(values: LineValues) -> list[str]:
    """Return the texts that name a source, given the values in ``source_layers`` and headers."""
    return [
        as_text(value)
        for location, value in values.found(with_mentions=True)
        if isinstance(value, str | int)
    ]


def names_source(location: FieldLocation) -> bool:
    """False for a header that has only an alias as its name."""
    return location.source is not Source.HEADER or not location.alias


def _at_source(field: LineField, plain: ParsedLine) -> LineValues:
    layers = source_layers(plain)
    found = in_layers(field, layers) + in_headers(field, plain.headers)
    locations = frozenset(location for location, _ in found if names_source(location))
    shape = LineShape(tuple(traits_of(layer.format) for layer in layers), starts_with_pair=False)
    return LineValues(found, roles_of(field.name, shape, locations))


def is_selected(rule: ParserRule, texts: ConditionTexts) -> bool:
    """True if a line with these values meets the condition of a rule."""
    return any(
        all(has_value(test, texts[test.field]) != test.is_negated for test in tests)
        for tests in rule.alternatives
    )


def has_value(test: FieldTest, texts: Iterable[str]) -> bool:
    """True if one of the texts is the value of a test, regardless of its negation."""
    return any(_consists_of(fold(text), test.pieces) for text in texts)


def required_texts(rule: ParserRule) -> list[str]:
    """Return folded texts of which every selected line has one, in its value or its headers. The
    list has the empty text if the condition requires none."""
    texts = []
    for tests in rule.alternatives:
        spelled = [
            test for test in tests if not test.is_negated and test.field not in _DECODED_FIELDS
        ]
        pieces = [piece for test in spelled for piece in test.pieces]
        texts.append(max(pieces, key=len, default=""))
    return texts


def _consists_of(text: str, pieces: Sequence[str]) -> bool:
    if len(pieces) == 1:
        return text == pieces[0]
    if not any(pieces):  # As in a query, `field=*` does not find null.
        return text != "null"
    first, *middle, last = pieces
    if not text.startswith(first):
        return False
    position = len(first)
    for piece in middle:
        position = text.find(piece, position)
        if position < 0:
            return False
        position += len(piece)
    return text.endswith(last, position)
