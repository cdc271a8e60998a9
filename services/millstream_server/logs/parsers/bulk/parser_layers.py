"""Gives many lines the layers of their parsers.

With twenty parsers for twenty services, one column of ``service`` decides all conditions, once for
each distinct service. Each expression then runs once, on the texts of its own service.
"""

from collections import defaultdict
from collections.abc import Mapping
from itertools import chain, pairwise

import numpy as np

from millstream_server.logs.columns.buffers import listed, taken
from millstream_server.logs.columns.cells import (
    IRREGULAR,
    Booleans,
    Cell,
    CellReadings,
    as_cell,
    as_readings,
    fits_cell,
)
from millstream_server.logs.columns.lists import Objects
from millstream_server.logs.columns.table import Cells, Integers, group_rows
from millstream_server.logs.columns.texts import visible
from millstream_server.logs.fields.bulk.extraction.occurrences import (
    in_headers,
    in_layers,
    shapes_of,
)
from millstream_server.logs.fields.bulk.layers.chains import ParserLayers
from millstream_server.logs.fields.bulk.model.raw_lines import RawLines
from millstream_server.logs.fields.bulk.model.table import FieldOccurrences
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.own_values.values import LineValues
from millstream_server.logs.parsers.bulk.enclosing_layers import EnclosingLayers
from millstream_server.logs.parsers.bulk.rule_groups import rule_groups
from millstream_server.logs.parsers.matching.conditions import (
    condition_texts,
    names_source,
    source_texts,
)


def parser_layers(
    lines: RawLines, enclosing: EnclosingLayers, tested: Mapping[str, Cells]
) -> dict[int, ParserLayers]:
    """Return the layers by their depth, given the cells of the fields that the conditions test."""
    parsers = lines.parsers
    is_exempt = (
        enclosing.is_unsure if lines.is_event is None else enclosing.is_unsure | lines.is_event
    )
    selected = _selected_rows(lines, tested, is_exempt)
    if not selected:
        return {}
    is_left = np.any(list(selected.values()), axis=0)
    own_texts = enclosing.own_texts(is_left)
    found = {own.depth: ParserLayers([], own.texts) for own in own_texts}
    for number in sorted(selected):
        rule = parsers.compiled[number]
        for own, outer in pairwise(own_texts) if rule.writes_json else ():
            rows = own.object_rows[(selected[number] & is_left)[own.object_rows]]
            objects = _object_texts(lines, outer.texts, rows)
            for group in rule_groups(rule.for_text(is_object=True), rows, objects[rows]):
                found[own.depth].groups.append(group)
                own.texts[group.rows] = objects[group.rows]
                is_left[group.rows] = False
        for depth, texts, is_tried, _ in own_texts:
            rows = np.flatnonzero(selected[number] & is_tried & is_left)
            for group in rule_groups(rule, rows, texts[rows]):
                found[depth].groups.append(group)
                is_left[group.rows] = False
    return found


def _object_texts(lines: RawLines, texts: Objects, rows: Integers) -> Objects:
    """Return the texts, including those of some rows whose JSON was decoded from its bytes."""
    missing = rows[texts[rows] == ""]
    texts = texts.copy()
    if len(missing):
        decoded, _ = visible(map(bytes.decode, listed(taken(lines.values, missing), b"")))
        texts[missing] = decoded.objects
    return texts


def source_cells(field: LineField, lines: RawLines, enclosing: EnclosingLayers) -> Cells:
    """Return cells whose texts are ``source_texts``, for lines without parsers."""
    found = chain(in_layers(field, enclosing.sources), in_headers(field, lines.headers))
    located = (part for part in found if names_source(part.location))
    shapes = shapes_of(enclosing.sources, np.zeros(len(lines), bool))
    return FieldOccurrences(field.name, shapes, located, enclosing.is_unsure).reduced(_source_cell)


def _source_cell(values: LineValues) -> Cell:
    texts = tuple(sorted(set(map(str, source_texts(values)))))
    if not all(map(fits_cell, texts)):
        return IRREGULAR
    return as_cell(CellReadings(texts[0], texts, True)) if texts else None


def _selected_rows(
    lines: RawLines, tested: Mapping[str, Cells], is_exempt: Booleans
) -> dict[int, Booleans]:
    """Return the rows that meet each rule's condition, by the index of the rule."""
    parsers = lines.parsers
    groups, examples = group_rows(len(lines), [cells.codes for cells in tested.values()])
    is_irregular = np.zeros(len(examples), bool)
    by_group: dict[int, Booleans] = defaultdict(lambda: np.zeros(len(examples), bool))
    for group, row in enumerate(examples.tolist()):
        own = {name: distinct[codes.item(row)] for name, (codes, distinct) in tested.items()}
        texts = {
            name: as_readings(cell).texts for name, cell in own.items() if cell is not IRREGULAR
        }
        if len(texts) < len(own):
            is_irregular[group] = True
            continue
        for number in parsers.selecting(texts):
            by_group[number][group] = True
    selected: dict[int, Booleans] = defaultdict(lambda: np.zeros(len(lines), bool))
    for number, is_selected in by_group.items():
        selected[number] = is_selected[groups] & ~is_exempt
    for row in np.flatnonzero(is_irregular[groups] & ~is_exempt).tolist():
        for number in parsers.selecting(condition_texts(lines.line(row).without_parsers(), tested)):
            selected[number][row] = True
    return selected
