"""The second reading of a line that has two, so that a mask finds its fields in both. No I/O.

A line normally has the layers that tolerate trailing commas and no-break spaces, and in which a
parser may divide a whole JSON object. Either can hide a format that has the masked field, such as
an access line in the message of that object.
"""

from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.parsing.layers import (
    LAYERS_MAX,
    Layer,
    layers_from,
    matched_layer,
)
from millstream_server.logs.formats.text import visible_text
from millstream_server.logs.parsers.matching.conditions import condition_texts
from millstream_server.logs.parsers.matching.own_texts import own_texts
from millstream_server.logs.parsers.matching.parser_set import ParserSet


def literal_layers(line: ParsedLine, parsers: ParserSet) -> list[Layer]:
    """Return the layers of a line if nothing is repaired, and no parser divides a JSON object."""
    plain = line.without_parsers()
    built_in = _unrepaired(plain.layers, line.text)
    if plain is not line:
        for number in parsers.selecting(condition_texts(plain, parsers.tested_fields)):
            for own in own_texts(line.text, built_in):
                if layer := parsers.compiled[number].layer_of(own.text):
                    inner = [layer] if layer.inner == own.text else layers_from(layer)
                    return _unrepaired([*built_in[: own.depth], *inner], line.text)
    return built_in


def _unrepaired(layers: list[Layer], text: str) -> list[Layer]:
    found: list[Layer] = []
    while layers and len(found) < LAYERS_MAX:
        layer, *layers = layers
        if layer.is_repaired:
            layers = layers_from(matched_layer(text, text))
        else:
            found.append(layer)
            text = visible_text(layer.inner or "")
    return found
