"""Groups lines by their *shape*, which is the chain of their formats, and lists the inputs on which
the parser's result for a field can depend.

For example, nginx's lines within Docker's JSON have one shape, and plain JSON lines have another.
"""

from collections import defaultdict
from collections.abc import Hashable, Iterator, Mapping, Sequence
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from millstream_server.logs.line.fields import LineField, ParsedLine
from millstream_server.logs.line.levels import CODED_LEVELS, DEFAULT_LEVEL_KEYS, LEVEL
from millstream_server.sealing.columns.shapes.objects import MISSING, JsonObjects


class LineShape(NamedTuple):
    """Lines with the same formats."""

    formats: Hashable
    rows: NDArray[np.intp]
    #: The fields of each layer, and then the pairs and readings of the text.
    parts: Sequence[JsonObjects]
    #: ``ParsedLine.free_text`` of each line, unless none of them can name a field.
    texts: Sequence[str] = ()

    def inputs(self, field: LineField) -> list[tuple[Hashable, Sequence[Hashable]]]:
        """Return the origin of each input, and its value in each line. Lines with the same formats,
        inputs and headers have the same cell."""
        is_level = field.name == LEVEL.name
        names = list(dict.fromkeys((*field.names, *CODED_LEVELS))) if is_level else field.names
        inputs: list[tuple[Hashable, Sequence[Hashable]]] = []
        for index, part in enumerate(self.parts):
            inputs += [((index, path), values) for path, values in part.places(names)]
            for key in DEFAULT_LEVEL_KEYS if is_level else ():
                if key in part.keys:
                    is_set = [value is not MISSING and bool(value) for value in part.values(key)]
                    inputs.append(((index, key), is_set))
        if inputs and self.texts:
            inputs.append(("text", list(map(field.may_be_named_in, self.texts))))
        return inputs


def shapes_of(lines: Mapping[int, ParsedLine]) -> Iterator[LineShape]:
    """Parse lines, which are given by row, and group them."""
    groups = defaultdict(list)
    for row, line in lines.items():
        text = line.free_text
        layers = [(layer.format.name, layer.rank) for layer in line.layers]
        may_name_fields = "=" in text or "{" in text
        groups[may_name_fields, line.json is None, line.is_too_deep, *layers].append(row)
    for formats, rows in groups.items():
        may_name_fields = bool(formats[0])
        group = [lines[row] for row in rows]
        parts = [
            JsonObjects([layer.fields for layer in layers])
            for layers in zip(*(line.layers for line in group), strict=True)
        ]
        if may_name_fields:
            parts += map(JsonObjects, zip(*map(ParsedLine.pairs, group), strict=True))
        texts = [line.free_text for line in group] if may_name_fields else []
        yield LineShape(formats, np.array(rows), parts, texts)
