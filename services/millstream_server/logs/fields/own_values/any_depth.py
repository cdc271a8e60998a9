"""Reads members regardless of their depth, such as ``id`` in ``{"user":{"id":7}}``."""

from collections import Counter
from collections.abc import Iterator
from typing import Any

from millstream_server.logs.fields.extraction.locations import Kind
from millstream_server.logs.fields.extraction.members import as_text
from millstream_server.logs.fields.extraction.occurrences import in_layers
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.formats.rows import ParserFormat


def texts_at_any_depth(
    field: LineField, line: ParsedLine, *, with_mentions: bool, with_displaced: bool
) -> list[str]:
    """Return ``LineValues.texts`` for a field, and the texts of deeper members with its name."""
    texts = field.read(line).texts(with_mentions=with_mentions, with_displaced=with_displaced)
    members = Counter(_member_texts(field.name, line))
    if not with_mentions:  # The field's own occurrences count only as their roles allow.
        members -= Counter(
            as_text(value)
            for location, value in in_layers(field, line.layers)
            if not location.alias and location.kind is not Kind.OBJECT
        )
    return [*texts, *members]


def _member_texts(name: str, line: ParsedLine) -> Iterator[str]:
    whole = f"{name}."
    # Each value comes with the ends of the name that remain after the keys above it.
    pending: list[tuple[Any, list[str]]] = [(layer.fields, []) for layer in line.layers]
    while pending:
        value, ends = pending.pop()
        if isinstance(value, dict):
            for key, inner in value.items():
                step = f"{key}."
                rests = [end[len(step) :] for end in (whole, *ends) if end.startswith(step)]
                pending.append((inner, rests))
        elif isinstance(value, list):
            pending += [(element, ends) for element in value]
        elif "" in ends:
            yield as_text(value)


def spelled_keys(line: ParsedLine) -> Iterator[str]:
    """Yield the keys at every depth, which escapes may hide in the text of the line. The names that
    a user's parser gives its fields are not part of the record."""
    layers = [*line.without_parsers().layers, *(line.layers if line.parsers else ())]
    pending: list[Any] = [
        each.fields for each in layers if not isinstance(each.format, ParserFormat)
    ]
    while pending:
        value = pending.pop()
        if isinstance(value, dict):
            yield from value
            pending += value.values()
        elif isinstance(value, list):
            pending += value
