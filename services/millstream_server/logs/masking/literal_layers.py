"""The second reading of a line that has two, so that a mask finds its fields in both. No I/O.

A line normally has the layers that tolerate trailing commas and no-break spaces, and in which a
parser may divide a whole JSON object. Either can hide a format that has the masked field, such as
an access line in the message of that object. A tolerated object also has fields that may rule out a
parser, so the second reading selects its own.
"""

from msgspec.structs import replace

from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.parsing.layers import (
    LAYERS_MAX,
    Layer,
    compiled_formats,
    is_object,
    layers_from,
    matched_layer,
)
from millstream_server.logs.fields.parsing.pairs import parse_pairs
from millstream_server.logs.formats.text import visible_text
from millstream_server.logs.parsers.matching.conditions import condition_texts
from millstream_server.logs.parsers.matching.own_texts import own_texts
from millstream_server.logs.parsers.matching.parser_set import ParserSet


class _LiteralLine(ParsedLine):
    """A line without parsers, in which nothing is repaired or implied."""

    __slots__ = ()

    def __init__(self, line: ParsedLine) -> None:
        super().__init__(line.topic, line.key, line.value, line.headers)
        self._layers = layers = _as_written(self.layers, self.text)
        self.json = layers[0] if layers and is_object(layers[0].format) else None


def literal_layers(line: ParsedLine, parsers: ParserSet) -> list[Layer]:
    """Return the layers of a line if nothing is repaired, and no parser divides a JSON object."""
    plain = _LiteralLine(line)
    built_in = plain.layers
    if line.parsers and not line.is_too_deep:
        for number in parsers.selecting(condition_texts(plain, parsers.tested_fields)):
            for own in own_texts(line.text, built_in):
                if layer := parsers.compiled[number].layer_of(own.text):
                    inner = [layer] if layer.inner == own.text else layers_from(layer)
                    return _as_written([*built_in[: own.depth], *inner], line.text)
    return built_in


def _as_written(layers: list[Layer], text: str) -> list[Layer]:
    found: list[Layer] = []
    while layers and len(found) < LAYERS_MAX:
        layer, *layers = layers
        if layer.is_repaired:
            layers = layers_from(matched_layer(text, text))
        else:
            if layer.format.names_sender and "\\" in text:
                layer = _with_plain_pairs(layer, text)
            is_written = layer.implied is None
            found.append(layer if is_written else replace(layer, implied=None, rank=None))
            text = visible_text(layer.inner or "")
    return found


def _with_plain_pairs(layer: Layer, text: str) -> Layer:
    """Read the structured data of RFC 5424 like any pairs, in which ``\\]`` is no escape."""
    for pattern, row, groups in compiled_formats(only_wrappers=False):
        if row is layer.format and (found := pattern.match(text)):
            pairs = parse_pairs(found.groupdict().get("_pairs") or "").pairs
            header = {name: layer.fields[name] for _, name in groups if name in layer.fields}
            return replace(layer, fields=layer.fields | pairs | header)
    return layer
