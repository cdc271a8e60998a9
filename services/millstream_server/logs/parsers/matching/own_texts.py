"""Finds the text that a program wrote, within the *enclosing* layers: wrappers and JSON objects.

Some wrappers are only guessed. ``ERROR | 17 | no stock`` looks like a line of Docker Compose, so
a parser that does not match the text within such a wrapper is also tried on the text around it.

A parser for a format that writes JSON is tried on the whole text of an object. Its layer then lies
within that of the object, so the members remain fields.
"""

from collections.abc import Sequence
from typing import NamedTuple

from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.parsing.layers import JSON, LAYERS_MAX, Layer, unwrap
from millstream_server.logs.formats.rows import Format, TextFormat
from millstream_server.logs.formats.text import visible_text
from millstream_server.logs.parsers.matching.compiled_rule import CompiledRule

#: A wrapper with this field, or with a priority, is not a guess.
STREAM_FIELD = "stream"


class OwnText(NamedTuple):
    """A text on which parsers are tried."""

    #: The number of layers around it.
    depth: int
    text: str
    #: The text is that of the JSON object around it, and not its message.
    is_object: bool = False


def is_enclosing(row: Format) -> bool:
    """True if parsers apply to the text within the layers of a format."""
    return row.is_wrapper or row is JSON


def carried_layers(plain: ParsedLine) -> Sequence[Layer]:
    """Return the layers of a line without parsers, or none if the first cannot enclose a text. Few
    formats are wrappers, so this usually saves trying all the others."""
    return plain.layers if plain.json or unwrap(plain.text) else ()


def own_texts(text: str, layers: Sequence[Layer]) -> list[OwnText]:
    """Return the texts of a line with these built-in layers, the innermost first."""
    found = [OwnText(0, text)]
    for depth, layer in enumerate(layers[: LAYERS_MAX - 1], 1):
        if not is_enclosing(layer.format) or layer.inner == found[-1].text:
            break
        if not _is_guessed(layer):
            found.clear()
        found.append(OwnText(depth, visible_text(layer.inner or "")))
    return [own for own in reversed(found) if own.text]


def texts_for(rule: CompiledRule, text: str, layers: Sequence[Layer]) -> list[OwnText]:
    """Return the objects that a rule may describe, and then ``own_texts``. Any rule may describe
    an object that is not valid JSON."""
    found = own_texts(text, layers)
    for depth, layer in enumerate(layers[: LAYERS_MAX - 1], 1):
        if not is_enclosing(layer.format):
            break
        if layer.format is JSON and (rule.writes_json or layer.is_repaired):
            found.insert(0, OwnText(depth, text, is_object=True))
        text = visible_text(layer.inner or "")
    return found


def source_layers(plain: ParsedLine) -> Sequence[Layer]:
    """Return the layers that name a line's source: its wrappers, and an object within them."""
    if plain.json and not plain.json.format.is_wrapper:  # This saves parsing the message.
        return [plain.json]
    layers = carried_layers(plain)
    for depth, layer in enumerate(layers):
        if not layer.format.is_wrapper:
            return layers[: depth + 1] if layer.format is JSON else layers[:depth]
    return layers


def _is_guessed(layer: Layer) -> bool:
    is_text = isinstance(layer.format, TextFormat)
    return is_text and layer.rank is None and STREAM_FIELD not in layer.fields
