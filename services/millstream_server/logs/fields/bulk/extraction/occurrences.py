"""Lists the occurrences of a field in many lines, as ``fields.occurrences`` does for one."""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import repeat

import numpy as np
import pyarrow as pa

from millstream_server.logs.columns.buffers import flags_of
from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.coded_values import CodedValues
from millstream_server.logs.columns.header_sets import HeaderSets
from millstream_server.logs.columns.lists import (
    booleans_of,
    identical_to,
    numbered,
    objects_of,
)
from millstream_server.logs.columns.table import Integers, group_rows
from millstream_server.logs.columns.text_column import TextColumn
from millstream_server.logs.fields.bulk.layers.groups import LayerGroup
from millstream_server.logs.fields.bulk.members.lookup import may_have_keys
from millstream_server.logs.fields.bulk.members.pairs import TextPairs
from millstream_server.logs.fields.bulk.model.table import LineShapes, LocatedValues
from millstream_server.logs.fields.extraction.as_written import LocationRule
from millstream_server.logs.fields.extraction.layer_levels import (
    CODED_LEVELS,
    DEFAULT_LEVEL_KEYS,
    LEVEL_NAME,
    layer_level,
)
from millstream_server.logs.fields.extraction.locations import (
    ZERO_IDS,
    FieldLocation,
    LayerTraits,
    LineShape,
    Occurrence,
    Position,
    Source,
    traits_of,
)
from millstream_server.logs.fields.extraction.members import first_keys
from millstream_server.logs.fields.extraction.names import FieldName
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.parsing.layers import EVENT

_LEVEL_NAMES = {name: set(first_keys(name)) for name in (*LEVEL_NAME.names, *CODED_LEVELS)}


def shapes_of(depths: Sequence[Sequence[LayerGroup]], starts_with_pair: Booleans) -> LineShapes:
    """Return the shapes of lines, given their layers at each depth."""
    traits: dict[LayerTraits, int] = {}
    numbers = np.full((len(depths), len(starts_with_pair)), -1)
    for depth, groups in enumerate(depths):
        for group in groups:
            numbers[depth, group.rows] = traits.setdefault(traits_of(group.format), len(traits))
    codes, examples = group_rows(len(starts_with_pair), [*numbers, starts_with_pair.view(np.int8)])
    listed = list(traits)
    distinct = []
    for row in examples.tolist():
        layers = tuple(listed[number] for number in numbers[:, row].tolist() if number >= 0)
        distinct.append(LineShape(layers, bool(starts_with_pair[row])))
    return LineShapes(codes, distinct)


def in_layers(field: FieldName, depths: Sequence[Sequence[LayerGroup]]) -> Iterator[LocatedValues]:
    """Yield the occurrences in the layers at each depth."""
    for depth, groups in enumerate(depths):
        for group in groups:
            if not may_have_keys(group.members, field.keys):
                continue
            for alias, name in enumerate(field.names):
                for path, position, owners, values in group.columns_named(name):
                    location = FieldLocation(Source.LAYER, depth, alias, path, position)
                    yield from classified(field, location, group.rows[owners], values)


def in_pairs(field: FieldName, pairs: TextPairs) -> Iterator[LocatedValues]:
    """Yield the occurrences among the pairs of the lines."""
    if not pairs.may_have_keys(field.keys):
        return
    for alias, name in enumerate(field.names):
        for source, (path, position, owners, values) in pairs.columns_named(name):
            location = FieldLocation(source, 0, alias, path, position)
            yield from classified(field, location, pairs.rows[owners], values)


def in_headers(field: FieldName, headers: HeaderSets) -> Iterator[LocatedValues]:
    """Yield the occurrences in the headers. Each distinct set of headers is decoded once."""
    if field.header_names.keys().isdisjoint(headers.distinct.names[1]):
        return
    set_count = len(headers.distinct)
    seen = np.zeros((len(field.names), set_count), bool)
    for name, sets, values in headers.distinct.named(field.header_names):
        alias = field.header_names[name]
        numbers, distinct = numbered(values, len(values))
        texts = [(each or b"").decode("utf-8", "replace") for each in distinct]
        codes = np.zeros(set_count, np.intp)
        codes[sets] = numbers
        has_text = np.zeros(set_count, bool)
        has_text[sets] = ~identical_to(values, None)
        for position, is_own in ((Position.FIRST, ~seen[alias]), (Position.REPEATED, seen[alias])):
            if np.count_nonzero(is_own):
                rows = (has_text & is_own).take(headers.codes).nonzero()[0]
                own = CodedValues.of_texts(codes.take(headers.codes.take(rows)), texts)
                yield from classified(
                    field, FieldLocation(Source.HEADER, 0, alias, (), position), rows, own
                )
        seen[alias] |= has_text


def in_keys(keys: pa.Array) -> LocatedValues:
    """Return the occurrences of ``key`` in the records' keys, a binary array with nulls."""
    has_key = flags_of(keys.is_valid())
    texts = TextColumn.decoded(keys).only(has_key).texts()
    rows = np.flatnonzero(has_key)
    return LocatedValues.of_texts(FieldLocation(Source.KEY), rows, objects_of(texts, len(texts)))


def layer_levels(
    depth: int, group: LayerGroup, line_at: Callable[[int], ParsedLine]
) -> Iterator[LocatedValues]:
    """Yield the levels that some layers state. Of the layers with equal ``level_keys``, only one
    is read."""
    keys = [] if group.format is EVENT else list(level_keys(group))
    if not keys:
        return
    kinds, examples = group_rows(len(group.rows), keys)
    levels = (layer_level(line_at(row).layers[depth]) for row in group.rows[examples].tolist())
    codes, distinct = numbered(levels, len(examples))
    codes = codes[kinds]
    for code, (rank, text, is_implied) in enumerate(distinct):
        if rank is not None:
            rows = group.rows[codes == code]
            location = FieldLocation(Source.LAYER_LEVEL, depth, rank=rank, is_implied=is_implied)
            value = CodedValues.of(objects_of([text], 1))
            yield LocatedValues(location, rows, value[np.zeros(len(rows), np.intp)])


def level_keys(group: LayerGroup) -> Iterator[Integers]:
    """Yield columns in which layers are equal only if they state the same level."""
    for name, first in _LEVEL_NAMES.items():
        if not may_have_keys(group.members, first):
            continue
        for _, position, owners, values in group.columns_named(name):
            keys = np.full(len(group.rows), -1)
            keys[owners] = _codes_of(values) if position is Position.FIRST else owners
            yield keys
    if group.ranks is not None:
        yield numbered(group.ranks.tolist(), len(group.rows))[0]
    for key in filter(group.members.keys.__contains__, DEFAULT_LEVEL_KEYS):
        yield (group.having(key) & booleans_of(group.values(key))).astype(np.intp)


def kept_in(
    is_ruled: Booleans, rule: LocationRule, name: str, located: Iterable[LocatedValues]
) -> Iterator[LocatedValues]:
    """Yield the occurrences that remain if a rule applies to some lines, as in ``kept_by``."""
    for part in located:
        kept = rule(name, part.location)
        if kept == part.location:
            yield part
            continue
        is_own = is_ruled[part.rows]
        yield part.only(~is_own)
        if kept:
            yield part.only(is_own)._replace(location=kept)


def of_single_lines(found: Iterable[tuple[int, Iterable[Occurrence]]]) -> Iterator[LocatedValues]:
    """Yield the occurrences that were found in some rows one by one."""
    by_location = defaultdict(list)
    for row, occurrences in found:
        for location, value in occurrences:
            by_location[location].append((row, value))
    for location, items in by_location.items():
        rows, values = zip(*items, strict=True)
        yield LocatedValues(
            location, np.array(rows), CodedValues.of(objects_of(values, len(values)))
        )


def classified(
    field: FieldName, location: FieldLocation, rows: Integers, values: CodedValues
) -> Iterator[LocatedValues]:
    """Divide some values by their kinds and ranks, which complete their location."""
    lacks_zero_id = field.name in ZERO_IDS and ZERO_IDS[field.name] not in values.items.tolist()
    if field.classifies_texts and not lacks_zero_id:
        codes = _codes_of(values)
    elif values.types.isdisjoint((dict, type(None))):
        yield LocatedValues(location, rows, values)
        return
    else:
        codes, _ = values.numbered(lambda items: map(type, items))
    codes, examples = group_rows(len(rows), [codes])
    classes = map(field.classify, repeat(location.alias), values[examples].objects().tolist())
    class_codes, distinct = numbered(classes, len(examples))
    codes = class_codes[codes]
    for code, (kind, rank) in enumerate(distinct):
        own = (codes == code).nonzero()[0]
        yield LocatedValues(
            location._replace(kind=kind, rank=rank), rows[own], values[own].compacted()
        )


def _codes_of(values: CodedValues) -> Integers:
    """Return equal numbers for equal values, and for all objects."""
    keys = values.items.tolist()
    if not values.types.isdisjoint((dict, bool)):  # True would equal 1.
        keys = [None if type(value) is dict else (type(value), value) for value in keys]
    return numbered(keys, len(keys))[0].take(values.codes)
