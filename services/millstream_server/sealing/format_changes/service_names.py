"""Records which services of a row group spell the names of its other services. No I/O.

A new parser for ``service=billing`` can change the result of a search for ``service=shop``. With
the pattern ``<result>|<message>``, the line ``KO|shop-1  | no stock`` gets the prefix of Docker
Compose in its message, and thus the service ``shop``. But no parser can do so with a line that
lacks the text ``shop``. So for each name, the value summary lists the services of the rows that
contain it. The text index cannot show this, because all services share its bitmaps.
"""

import re
from collections.abc import Iterator, Sequence

import numpy as np
import pyarrow as pa

from millstream_server.logs.columns import byte_kernels
from millstream_server.logs.columns.buffers import headers_of, joined_items, taken
from millstream_server.logs.columns.cells import IRREGULAR, Cell, as_readings
from millstream_server.logs.columns.table import Cells, Integers
from millstream_server.logs.fields.bulk.hidden_texts import (
    BOUNDARY,
    UncertainTextError,
    decoded_texts,
)
from millstream_server.logs.fields.bulk.model.raw_lines import RawLines
from millstream_server.logs.formats.folding import fold
from millstream_server.sealing.index.windows import folded, may_fold_to_ascii

# No column can have such a name.
_MARK_PREFIX = "\0spelling:"
#: These characters have no escape that ``decoded_texts`` leaves unresolved.
MARKED_NAME = re.compile(r"[a-z][a-z0-9._/-]{0,63}")
# Each name costs a pass over the lines. The rows of any further services count as one unknown one.
_SERVICES_MAX = 48
_LOWER_CASE = bytes(range(256)).lower()


def spelling_mark(text: str) -> str:
    """Return the entry of a value summary that has the services of the rows with a text."""
    return _MARK_PREFIX + fold(text)


def spelling_marks(services: Cells, lines: RawLines, keys: pa.Array) -> dict[str, Cells]:
    """Return the entries for the names of the most frequent services."""
    parts = list(_by_service(services))
    texts = (text for cell, _ in parts if cell is not IRREGULAR for text in as_readings(cell).texts)
    names = list(dict.fromkeys(filter(MARKED_NAME.fullmatch, map(fold, texts))))[:_SERVICES_MAX]
    if len(parts) < 2 or not names:
        return {}
    spelling: dict[str, list[Cell]] = {name: [] for name in names}
    for cell, rows in parts:
        for name in _names_in(_text_of(lines, keys, rows), names):
            spelling[name].append(cell)
    return {spelling_mark(name): Cells.of(cells) for name, cells in spelling.items() if cells}


def _by_service(services: Cells) -> Iterator[tuple[Cell, Integers]]:
    """Yield each service with its rows, the most frequent first."""
    codes, first_rows, counts = np.unique(services.codes, return_index=True, return_counts=True)
    frequent = codes[np.lexsort((first_rows, -counts))[:_SERVICES_MAX]]
    for code in frequent.tolist():
        yield services.distinct[code], np.flatnonzero(services.codes == code)
    if len(frequent) < len(codes):
        yield IRREGULAR, np.flatnonzero(~np.isin(services.codes, frequent))


def _text_of(lines: RawLines, keys: pa.Array, rows: Integers) -> bytes:
    """Join the values, the keys and the headers of some rows."""
    columns = [lines.values, keys] if keys.null_count < len(keys) else [lines.values]
    texts = [joined_items(taken(column, rows), BOUNDARY) for column in columns]
    used_sets = np.bincount(lines.headers.codes[rows]).nonzero()[0]
    _, names, values = headers_of(taken(lines.headers.distinct.array, used_sets))
    return BOUNDARY.join([*texts, names.data, values.data])


def _names_in(data: bytes, names: Sequence[str]) -> Sequence[str]:
    """Return the names that the data spells or may hide, in any letter case."""
    try:
        data = BOUNDARY.join([data, *decoded_texts(data)])
    except UncertainTextError:
        return names
    data = folded(data) if may_fold_to_ascii(data) else byte_kernels.translate(data, _LOWER_CASE)
    return [name for name in names if byte_kernels.contains(data, name.encode())]
