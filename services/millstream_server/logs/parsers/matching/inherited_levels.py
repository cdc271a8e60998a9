"""Gives a line the level of the built-in formats, if its parser finds none.

The parser ``<who> <what>`` replaces the format of ``12:00:00 ERROR no tea``, but its layer
*inherits* the level. A level that the parser itself finds always applies.
"""

from millstream_server.logs.fields.extraction.layer_levels import layer_rank
from millstream_server.logs.fields.extraction.locations import (
    PAIR_SOURCES,
    FieldLocation,
    Occurrence,
    Source,
)
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.levels import LEVEL


def inherited_levels(line: ParsedLine) -> list[Occurrence]:
    """Return the level that the layer of a line's parser inherits, if there is one."""
    depth = line.parser_depth
    if depth is None or layer_rank(line.layers[depth]) is not None:
        return []
    ranks = map(layer_rank, line.layers[depth + 1 :])
    inner_rank = next((rank for rank in ranks if rank is not None), None)
    return [
        (location, value)
        for built_in, value in LEVEL.read(line.without_parsers()).own[:1]
        if (location := inherited_location(built_in, depth, inner_rank))
    ]


def inherited_location(
    built_in: FieldLocation, depth: int, inner_rank: int | None
) -> FieldLocation | None:
    """Return the location at which a parser's layer states the level that a line has without it.
    ``inner_rank`` is the level in the parser's message. Headers and outer layers apply anyway."""
    is_replaced = built_in.source is Source.LAYER_LEVEL and built_in.depth >= depth
    is_pair = built_in.source in PAIR_SOURCES and inner_rank is None
    if (is_replaced or is_pair) and built_in.rank not in (None, inner_rank):
        return FieldLocation(Source.LAYER_LEVEL, depth, rank=built_in.rank)
    return None
