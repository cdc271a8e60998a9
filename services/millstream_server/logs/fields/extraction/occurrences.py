"""Lists the occurrences of a field in one line. ``bulk.extraction`` does so for many lines."""

from collections.abc import Sequence

from millstream_server.logs.fields.extraction.as_written import event_location, kept_by
from millstream_server.logs.fields.extraction.layer_levels import LEVEL_NAME, layer_level
from millstream_server.logs.fields.extraction.locations import (
    PAIR_SOURCES,
    FieldLocation,
    Occurrence,
    Position,
    Source,
)
from millstream_server.logs.fields.extraction.names import EXCEPTION, KEY, FieldName
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.parsing.keys import MESSAGE
from millstream_server.logs.fields.parsing.layers import Layer
from millstream_server.logs.formats.headers import Headers
from millstream_server.logs.formats.stack_traces import stack_trace_in


def occurrences_of(field: FieldName, line: ParsedLine) -> list[Occurrence]:
    """Return every value that a record has under one of a field's names."""
    found = in_layers(field, line.layers)
    if line.headers:
        found += in_headers(field, line.headers)
    if field.may_be_named_in(line.pair_text):
        for source, pairs in zip(PAIR_SOURCES, line.pairs(), strict=True):
            if pairs:
                found += field.occurrences_in(pairs, source)
    if field.name == LEVEL_NAME.name:
        found += _layer_levels(line)
        found += line.parsers.inherited_levels(line) if line.parsers else ()
    elif field.name == MESSAGE:
        found += _messages(line)
    elif field.name == EXCEPTION:
        traces = map(stack_trace_in, line.messages()[:1])
        found += [(FieldLocation(Source.STACK_TRACE), trace) for trace in traces if trace]
    elif field.name == KEY and line.key is not None:
        found.append((FieldLocation(Source.KEY), line.key.decode("utf-8", "replace")))
    return kept_by(event_location, field.name, found) if line.is_event else found


def in_layers(field: FieldName, layers: Sequence[Layer]) -> list[Occurrence]:
    """Return the occurrences in the outermost layers of a line, or in all."""
    found = []
    for depth, layer in enumerate(layers):
        found += field.occurrences_in(layer.all_fields, Source.LAYER, depth)
    return found


def in_headers(field: FieldName, headers: Headers) -> list[Occurrence]:
    """Return the occurrences in the headers of a record."""
    found = []
    seen = set()
    for name, value in headers:
        if name in field.header_names and value is not None:
            alias = field.header_names[name]
            text = value.decode("utf-8", "replace")
            position = Position.REPEATED if name in seen else Position.FIRST
            kind, rank = field.classify(alias, text)
            found.append((FieldLocation(Source.HEADER, 0, alias, (), position, kind, rank), text))
            seen.add(name)
    return found


def _layer_levels(line: ParsedLine) -> list[Occurrence]:
    return [
        (FieldLocation(Source.LAYER_LEVEL, depth, rank=rank, is_implied=is_implied), text)
        for depth, (rank, text, is_implied) in enumerate(map(layer_level, line.layers))
        if rank is not None
    ]


def _messages(line: ParsedLine) -> list[Occurrence]:
    """The levels of several layers determine which text is the message."""
    depths = [depth for depth, layer in enumerate(line.layers, 1) if layer.inner is not None]
    texts = zip(depths if line.json else [0, *depths], reversed(line.messages()), strict=True)
    found = [(FieldLocation(Source.TEXT, depth), text) for depth, text in texts]
    found += [(FieldLocation(Source.HEADING), text) for text in line.message_and_trace()[:1]]
    return found + _layer_levels(line) if len(line.layers) > 1 else found
