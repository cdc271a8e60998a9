"""Lists all ``name=value`` pairs of many texts. The bulk parser itself finds one name at a time."""

from collections.abc import Iterator

import numpy as np

from millstream_server.logs.columns.cells import Mask
from millstream_server.logs.columns.lists import Objects
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.fields.bulk.layers.groups import LayerGroup
from millstream_server.logs.fields.bulk.layers.logfmt import ExactPairs
from millstream_server.logs.fields.bulk.members.pair_tokens import PairNames
from millstream_server.logs.fields.bulk.members.pairs import TextPairs
from millstream_server.search.results.fields.tallying.flattening import FlatValues
from millstream_server.search.results.fields.tallying.members import (
    PAIRS,
    READINGS,
    MixedMembers,
    Part,
    as_objects,
)


def logfmt_members(part: Part, group: LayerGroup) -> MixedMembers:
    """Return the fields of layers that the bulk parser has recognized as logfmt."""
    pairs = group.members
    assert isinstance(pairs, ExactPairs)
    names = pairs.names
    tokens = pairs.tokens
    text_rows = np.full(len(names.texts), -1)
    text_rows[group.indexes] = group.rows
    signs = np.flatnonzero(tokens.is_token & (text_rows[names.rows] >= 0))
    return _members(part, names, text_rows, signs, pairs.token_values(signs))


def add_pairs(found: FlatValues, pairs: TextPairs, is_wanted: Mask) -> None:
    """Add the pairs and the readings of the wanted rows."""
    text_rows = pairs.rows
    if not len(text_rows):
        return
    names = pairs.pair_names
    unsure, parsed = pairs.unsure
    is_decided = is_wanted[text_rows]
    is_decided[unsure] = False
    results = [(unsure, parsed)]
    if len(names.signs):
        others = np.unique(names.rows[pairs.pieces.is_unsure])
        others = others[is_decided[others]]
        results.append((others, pairs.parsed(others)))
        is_decided[others] = False
        found.mixed += _decided_pairs(pairs, is_decided)
    for indexes, fields in results:
        rows = text_rows[indexes]
        for part, each in zip((PAIRS, READINGS), fields, strict=False):
            objects = as_objects(each.objects)[is_wanted[rows]]
            found.add_objects(part, rows[is_wanted[rows]], objects.tolist())


def _decided_pairs(pairs: TextPairs, is_decided: Mask) -> Iterator[MixedMembers]:
    names = pairs.pair_names
    tokens = pairs.tokens
    pieces = pairs.pieces
    signs = np.flatnonzero(pieces.is_piece & is_decided[names.rows])
    values = pairs.piece_values(signs)
    in_url = pieces.in_url[signs]
    yield _members(PAIRS, names, pairs.rows, signs[~in_url], values[~in_url])
    yield _members(READINGS, names, pairs.rows, signs[in_url], values[in_url])
    # A token is also read as it was written, but that never counts beside a pair.
    whole = signs[in_url & tokens.is_token[signs]]
    written = as_objects(names.texts.slices(tokens.starts[whole], tokens.ends[whole]))
    yield _members(READINGS, names, pairs.rows, whole, written)


def _members(
    part: Part, names: PairNames, text_rows: Integers, signs: Integers, values: Objects
) -> MixedMembers:
    codes, numbers = names.numbered
    texts = np.full(int(codes.max()) + 1, "", object)
    texts[list(numbers.values())] = as_objects(list(numbers))
    return MixedMembers(part, text_rows[names.rows[signs]], codes[signs], texts.tolist(), values)
