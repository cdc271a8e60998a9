"""Chooses the fields that get a column: the frequent ones that are numbers or have few values.

Ids, times and messages get none, because a column would store them a second time. Only the numeric
ids of events do, since they are often too short for the text index. There is no column for most
pairs in long sentences, such as the objects that Java programs print. Extracting them can take as
long as the rest of sealing, and a search finds their lines by the field's name.

For example, a sample of access logs may give ``method`` a text column and ``bytes`` an integer
column, but ``request_id`` none.
"""

import re
from collections import Counter
from collections.abc import Collection

import numpy as np

from millstream_server.logs.columns.cells import IRREGULAR, as_readings
from millstream_server.logs.columns.table import Cells
from millstream_server.logs.fields.bulk.model.raw_lines import RawLines
from millstream_server.logs.fields.bulk.name_counts import count_names
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.runtime.system.even_spread import spread_fraction
from millstream_server.sealing.columns.notes import kind_of
from millstream_server.sealing.columns.schema import FIXED_KINDS, FieldColumn, Kind, columns_for

_NAME_SAMPLE_LINES = 128
_CANDIDATES_MAX = 64
_NAME_LENGTH_MAX = 64
_SHARE_OF_LINES_MIN = 0.05
# A field that is mostly a pair in a long sentence must be on this larger share of the lines.
_SHARE_OF_LONG_SENTENCES_MIN = 0.6
_SHARE_OF_NUMBERS_MIN = 0.9
# A field has few values if each occurs this often in the sample, on average. The lines of one
# request share their ids, so an id must be more frequent, as that of a tenant is.
_LINES_PER_VALUE_MIN = 5
_LINES_PER_ID_MIN = 25
_ID_NAME = re.compile(r"(?:(?:^|[-_.])(?i:id|uuid|port)|[a-z]I[dD])$")
# Numbers that are mostly larger than this are times or ids.
_QUANTITY_MAX = 1e9
_NO_CANDIDATES = {*FIXED_KINDS, "time", "message", "exception", "pid", "trace_id", "span_id"}
# Requests are often counted by this field, and its values are short.
_CLIENT = "client"


def choose_columns(sample: ParsedLines, reserved: Collection[str]) -> list[FieldColumn]:
    """Return the columns for lines like these. No column gets one of the ``reserved`` names."""
    lines = sample.raw
    table = sample.table_to_store(_frequent_names(_sample(lines, _NAME_SAMPLE_LINES)))
    values = {field: _value_counts(cells) for field, cells in table.columns.items()}
    are_events = lines.is_event is not None and 2 * lines.is_event.sum() > len(lines)
    kinds: dict[str, Kind] = {}
    # Senders add many constant fields, which must not displace those that tell lines apart.
    for field in sorted(values, key=lambda field: (len(values[field]) < 2, -values[field].total())):
        is_frequent = values[field].total() >= _SHARE_OF_LINES_MIN * table.row_count
        if is_frequent and (kind := _kind(field, values[field], are_events=bool(are_events))):
            kinds[field] = kind
    return columns_for(kinds, reserved, lines.parsers)


def _sample(lines: RawLines, size: int) -> RawLines:
    """Return evenly spread lines. A fixed step would miss most kinds of lines in a periodic log."""
    if len(lines) <= size:
        return lines
    rows = sorted({int(spread_fraction(step) * len(lines)) for step in range(size)})
    return lines.take(np.array(rows))


def _frequent_names(lines: RawLines) -> list[str]:
    counts, in_long_sentences = count_names(lines)
    for name in _NO_CANDIDATES:
        del counts[name]
    for name, count in in_long_sentences.items():
        if counts[name] < min(2 * count, _SHARE_OF_LONG_SENTENCES_MIN * len(lines)):
            del counts[name]
    usable = [name for name in counts if 0 < len(name) <= _NAME_LENGTH_MAX and name.isprintable()]
    return sorted(usable, key=lambda name: (-counts[name], name))[
        : _CANDIDATES_MAX + len(lines.parsers.field_names)
    ]


def _value_counts(cells: Cells) -> Counter[str]:
    counts: Counter[str] = Counter()
    for cell, count in zip(cells.distinct, np.bincount(cells.codes).tolist(), strict=False):
        if cell is not IRREGULAR:
            readings = as_readings(cell)
            if readings.exists and readings.value is not None:
                counts[readings.value] += count
    return counts


def _kind(field: str, values: Counter[str], *, are_events: bool) -> Kind | None:
    """Return the type of a field's column, or None if it should have none."""
    if field == _CLIENT:
        return "text"
    total = values.total()
    is_id = _ID_NAME.search(field)
    has_few = total >= len(values) * (_LINES_PER_ID_MIN if is_id else _LINES_PER_VALUE_MIN)
    if is_id and not (has_few or are_events):
        return None
    numbers = {text: kind for text in values if (kind := kind_of(text)) != "text"}
    if sum(values[text] for text in numbers) < _SHARE_OF_NUMBERS_MIN * total:
        return "text" if has_few else None
    large = sum(values[text] for text in numbers if abs(float(text)) > _QUANTITY_MAX)
    if not has_few and large >= _SHARE_OF_NUMBERS_MIN * total:
        return None
    return "float" if "float" in numbers.values() else "integer"
