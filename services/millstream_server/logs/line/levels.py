"""Determines the level of a line.

A level's *rank* is its index in ``LEVELS``, so that ``warn``, ``WARNING`` and pino's 40 compare as
equal. A line may have several candidates, and the most reliable one applies. For example,
``<14>Jan 31 12:00:00 web cart: ERROR no stock`` is an error, although its syslog priority is info.
"""

from collections.abc import Collection, Iterator
from itertools import groupby
from typing import NamedTuple

from millstream_server.logs.line.fields import LineField, Located, ParsedLine, as_text
from millstream_server.logs.line.formats.json_object import RepeatedValues
from millstream_server.logs.line.formats.level_names import LEVELS, RANKS, rank_of
from millstream_server.logs.line.formats.table import JSON_FORMATS, TEXT_FORMATS
from millstream_server.logs.line.layers import JSON, Layer, by_precedence
from millstream_server.logs.line.priorities import OVERRULING_RANKS, starts_with_pair

__all__ = [
    "CODED_LEVELS",
    "DEFAULT_LEVEL_KEYS",
    "LEVEL",
    "LEVELS",
    "LevelLiteral",
    "layer_rank",
    "level_literals",
    "level_name",
    "line_rank",
    "rank_of",
    "usual_name",
]

LEVEL = LineField("level")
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
    for row in (*JSON_FORMATS, *TEXT_FORMATS):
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


def usual_name(name: str) -> str:
    """Return the usual name of a level in upper case. Other names are returned unchanged."""
    rank = rank_of(name)
    return name if rank is None else LEVELS[rank][0].upper()


def line_rank(line: ParsedLine, field: LineField) -> tuple[int | None, str]:
    """Return the rank of a line's level, and the text in the line that names the level.

    A line has one rank, so that an application's own field named ``level`` cannot change it.
    """
    name = line.own_fields.get(field.name)
    if type(name) is str and (rank := rank_of(name)) is not None:  # the usual case
        return rank, name
    if field.name == LEVEL.name:
        layer = line.outermost
        if layer and layer.rank is not None and not layer.format.is_wrapper:  # an access line
            return layer.rank, ""
        candidates = _candidates(line)
    else:
        candidates = ((rank_of(text), text) for text in field.texts(line))
    for rank, text in candidates:
        if rank is not None:
            return rank, text
    return None, ""


def level_name(line: ParsedLine, field: LineField) -> str | None:
    """Return the name under which a line's level is shown and counted, if it has a level. A custom
    level keeps its name."""
    name = line.own_fields.get(field.name)
    if type(name) is str and name[:1].isalpha():
        return usual_name(name)
    rank, text = line_rank(line, field)
    if rank is None:
        return field.first_text(line)
    return usual_name(text) if text[:1].isalpha() else LEVELS[rank][0].upper()


def layer_rank(layer: Layer) -> int | None:
    """Return the rank of the level that one layer states."""
    return next((rank for rank, _ in _of_layer(layer) if rank is not None), None)


def _candidates(line: ParsedLine) -> Iterator[tuple[int | None, str]]:
    """Yield the possible levels of a line, the most reliable first. A wrapper's level is late,
    because journald and Docker give the same one to everything that a program prints."""
    outermost = line.outermost
    if outermost and not outermost.format.is_wrapper:
        yield from _of_layer(outermost)  # This usually saves parsing the message.
    layers = by_precedence(line.layers)
    for layer in layers:
        if layer is not outermost and not layer.format.is_wrapper:
            yield from _of_layer(layer)
    for rank, text in _named(LEVEL.locate_in_pairs(line)):
        if rank is not None and not any(_overrules_pair(layer, rank) for layer in layers):
            yield rank, text
    for layer in layers:
        if layer.format.is_wrapper:
            yield from _of_layer(layer)
    yield from _named(LEVEL.locate_in_envelope(line))


def _overrules_pair(layer: Layer, rank: int) -> bool:
    """A pair within a sentence does not lower a severe priority of syslog."""
    if not layer.format.names_sender or layer.rank not in OVERRULING_RANKS:
        return False
    return rank < layer.rank and not starts_with_pair(layer.inner or "")


def _of_layer(layer: Layer) -> Iterator[tuple[int | None, str]]:
    yield layer.rank, ""
    fields = layer.fields
    name = fields.get(LEVEL.name)
    if type(name) is str:
        yield rank_of(name), name
    found = LEVEL.locate_in(fields, every_alias=True)
    named = _named(found)
    yield from named[:1]
    _, first_text = named[0] if named else (None, "")
    # Loggers disagree about numbers, so a name beside a number is more reliable.
    if first_text.isdigit():
        yield from _named([(value, path) for value, path in found if path and len(path) == 1])
    is_json = layer.format is JSON or (layer.format.is_wrapper and layer.inner_key)
    body = fields.get("message")
    for root in (fields, body if type(body) is dict else {}) if is_json else ():
        for key, ranks in CODED_LEVELS.items():
            number = root.get(key)
            number = number[0] if type(number) is RepeatedValues else number
            if isinstance(number, str | int):
                yield ranks.get(str(number)), first_text
    yield from named[1:]
    for row, rank in _DEFAULTS:
        if not named and all(map(fields.get, row.keys)):
            yield rank, ""


def _named(found: list[Located]) -> list[tuple[int | None, str]]:
    texts = [as_text(value) for value, _ in found if isinstance(value, str | int)]
    return [(rank_of(text), text) for text in texts]
