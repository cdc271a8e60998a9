"""Reads the level that one layer states, by a name, a number or a code.

A level's *rank* is its index in ``LEVELS``, so that ``warn``, ``WARNING`` and pino's 40 compare as
equal. ``precedence`` chooses among the levels of a line's layers, pairs and headers.
"""

from collections.abc import Collection, Iterator
from itertools import groupby
from typing import NamedTuple

from millstream_server.logs.fields.extraction.locations import Kind, Position
from millstream_server.logs.fields.extraction.members import as_text
from millstream_server.logs.fields.extraction.names import FieldName
from millstream_server.logs.fields.parsing.json_object import RepeatedValues
from millstream_server.logs.fields.parsing.layers import JSON, Layer
from millstream_server.logs.formats.level_names import RANKS, rank_of
from millstream_server.logs.formats.table import ACCESS_FORMATS, JSON_FORMATS, TEXT_FORMATS

LEVEL_NAME = FieldName("level")
#: For each JSON key that holds a level as a number, the index in ``LEVELS`` for each number.
CODED_LEVELS = {
    key: {number: RANKS[level] for number, level in levels.items()}
    for row in JSON_FORMATS
    for key, levels in row.numbers.items()
}
_DEFAULTS = [(row, RANKS[row.default_level]) for row in JSON_FORMATS if row.default_level]
#: The keys that give a line a level if it names none.
DEFAULT_LEVEL_KEYS = [key for row, _ in _DEFAULTS for key in row.keys]


class LevelLiteral(NamedTuple):
    """The literal of a format, and the pattern of some of its levels in lower-case stored bytes."""

    #: The ``literal`` of a format, which every line of the format contains.
    text: bytes
    #: A regular expression that every line of this format with such a level matches.
    pattern: bytes


def level_literals(ranks: Collection[int]) -> list[LevelLiteral]:
    """Return the literals of the lines that have one of these levels, but neither its name nor its
    number in ``CODED_LEVELS``."""
    literals = {(row.literal, row.literal) for row, rank in _DEFAULTS if rank in ranks}
    for row in (*JSON_FORMATS, *ACCESS_FORMATS, *TEXT_FORMATS):
        if codes := row.codes:
            wanted = "|".join(code for name, code in codes.levels.items() if RANKS[name] in ranks)
            if wanted:
                literals.add(
                    (codes.literal or row.literal, codes.context % f"(?:{wanted.lower()})")
                )
    # Each literal costs a pass over the data, so formats with the same text share one.
    return [
        LevelLiteral(text.encode(), "|".join(pattern for _, pattern in group).encode())
        for text, group in groupby(sorted(literals), key=lambda pair: pair[0])
    ]


class LayerLevel(NamedTuple):
    """The level of one layer."""

    rank: int | None
    #: The text that names the level, if any does.
    text: str = ""
    #: ``FieldLocation.is_implied``.
    is_implied: bool = False


def layer_level(layer: Layer) -> LayerLevel:
    """Return the level of a layer. Its rank is None if the layer has no known level."""
    for rank, text in _candidates(layer):
        if rank is not None:
            return LayerLevel(rank, text or "", is_implied=text is None)
    return LayerLevel(None)


def layer_rank(layer: Layer) -> int | None:
    """Return the rank of a layer's level."""
    return layer_level(layer).rank


def _candidates(layer: Layer) -> Iterator[tuple[int | None, str | None]]:
    """Yield the possible levels of a layer, the most reliable first. The text is None for the
    level that a status implies."""
    fields = layer.fields
    name = fields.get(LEVEL_NAME.name)
    if type(name) is str and layer.implied is not None and layer.rank != rank_of(name):
        yield layer.rank, None  # An access line has both only if the name is its ``fixed_level``.
    if type(name) is str and (layer.format is JSON or layer.rank is None):
        yield rank_of(name), name
    if layer.implied is None:
        yield layer.rank, ""
    found = [each for each in LEVEL_NAME.occurrences_in(fields) if each[0].kind is Kind.SCALAR]
    named = [(location.rank, as_text(value)) for location, value in found]
    yield from named[:1]
    _, first_text = named[0] if named else (None, "")
    # Loggers disagree about numbers, so a name beside a number is more reliable.
    for location, value in found if first_text.isdigit() else ():
        if len(location.path) == 1 and location.position is Position.FIRST:
            yield location.rank, as_text(value)
    is_json = layer.format is JSON or (layer.format.is_wrapper and layer.inner_key)
    body = fields.get("message")
    for root in (fields, body if type(body) is dict else {}) if is_json else ():
        for key, ranks in CODED_LEVELS.items():
            number = root.get(key)
            number = number[0] if type(number) is RepeatedValues else number
            if isinstance(number, str | int):
                yield ranks.get(str(number)), first_text
    yield from named[1:]
    yield layer.rank, None
    for row, rank in _DEFAULTS:
        if not named and all(map(fields.get, row.keys)):
            yield rank, ""
