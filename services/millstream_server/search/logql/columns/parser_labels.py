"""``parser_labels_of`` for many lines."""

from collections.abc import Iterable
from itertools import chain

import numpy as np

from millstream_server.logs.columns.lists import are_texts
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.logs.formats.rows import ParserFormat
from millstream_server.search.logql.columns.label_values import LabelValues


def parser_values(lines: ParsedLines, fields: Iterable[str]) -> LabelValues:
    """Return the label that these fields of the lines' parsers supply."""
    texts = np.full(len(lines), "", object)
    for field in fields:
        for group in chain.from_iterable(lines.layers.depths):
            if type(group.format) is ParserFormat:
                values = group.values(field)
                has_value = are_texts(values)
                texts[group.rows[has_value]] = values[has_value]
    return LabelValues(texts, lines.layers.is_unsure)
