"""The occurrences of a field that are known without parsing, such as those in headers."""

from collections.abc import Callable, Iterable

import numpy as np
import pyarrow as pa

from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.header_sets import HeaderSets
from millstream_server.logs.fields.bulk.extraction.occurrences import in_headers, in_keys
from millstream_server.logs.fields.bulk.model.table import (
    FieldOccurrences,
    LineShapes,
    LocatedValues,
)
from millstream_server.logs.fields.bulk.spelling.texts import SpelledTexts
from millstream_server.logs.fields.extraction.locations import FieldLocation, LineShape, Source
from millstream_server.logs.fields.extraction.names import KEY, FieldName
from millstream_server.logs.fields.own_values.precedence import least_role
from millstream_server.logs.fields.own_values.values import is_seen
from millstream_server.logs.fields.parsing.keys import MESSAGE

_WITHOUT_LAYERS = LineShape((), starts_with_pair=False)


def in_envelopes(
    field: FieldName, headers: HeaderSets, read_keys: Callable[[], pa.Array]
) -> list[LocatedValues]:
    """Return the occurrences in the headers and the keys of some records."""
    located = list(in_headers(field, headers))
    if field.name == KEY:
        located.append(in_keys(read_keys()))
    return located


def whole_messages(spelled: SpelledTexts, *, with_mentions: bool) -> Booleans:
    """Return the lines whose visible text a condition on ``message`` sees as a whole."""
    location = FieldLocation(Source.TEXT)
    is_text = ~spelled.may_be_object & ~spelled.has_invisible_edge
    return is_text & is_seen(location, least_role(MESSAGE, location), with_mentions=with_mentions)


def always_seen(
    field: FieldName, located: Iterable[LocatedValues], *, with_mentions: bool
) -> list[LocatedValues]:
    """Return the occurrences that a condition sees, whatever else their lines have."""
    return [
        part
        for part in located
        if is_seen(
            part.location, least_role(field.name, part.location), with_mentions=with_mentions
        )
    ]


def partial_table(
    field: FieldName, located: Iterable[LocatedValues], row_count: int
) -> FieldOccurrences:
    """Return the table that some lines would have without any further occurrences."""
    shapes = LineShapes(np.zeros(row_count, np.intp), [_WITHOUT_LAYERS])
    return FieldOccurrences(field.name, shapes, located, np.zeros(row_count, bool))
