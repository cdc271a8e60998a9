"""Writes hits as CSV, for spreadsheets."""

import base64
import csv
import io
import json
import re
from collections.abc import Iterable, Sequence
from datetime import UTC

from millstream import SearchHit
from millstream.shared.search.local_buckets import local
from millstream_server.cli.commands.logs.screen import Screen
from millstream_server.cli.records.decoded_output import readable
from millstream_server.cli.records.record_format import content_object

_ALL = "*"
_POSITION_COLUMNS = ("timestamp", "topic", "partition", "offset")
_ALL_COLUMN = "fields"
_LINE_COLUMN = "line"
_BYTES_COLUMNS = ("value_base64", "tombstone", "has_key", "key", "key_base64", "headers")
# A spreadsheet would run such a cell as a formula.
_FORMULA = re.compile(r"(?!-[0-9.]*\Z)[=+\-@\t\r]")
# These could control the terminal on which the output is printed.
_CONTROL = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f]")


class CsvWriter:
    """Writes a column for each named field. The column ``fields`` has a JSON object for ``*``.
    ``with_bytes`` adds the rest of the record. ``value_base64`` and ``key_base64`` have the bytes
    wherever ``line`` and ``key`` differ from them."""

    def __init__(self, screen: Screen, fields: Sequence[str], *, with_bytes: bool) -> None:
        self._screen = screen
        self._fields = fields
        self._with_bytes = with_bytes
        last = [_LINE_COLUMN, *_BYTES_COLUMNS] if with_bytes else [_LINE_COLUMN]
        names = [_column_name(field, last) for field in fields]
        self._write_rows([[*_POSITION_COLUMNS, *names, *last]])

    def write(self, hits: Sequence[SearchHit]) -> None:
        """Write the next hits."""
        self._write_rows(map(self._row, hits))

    def _row(self, hit: SearchHit) -> list[object]:
        values = hit.parsed_fields()
        if _ALL in self._fields:
            values[_ALL] = json.dumps(values)
        cells = [safe_cell(values.get(name, "")) for name in self._fields]
        cells.append(line := safe_cell(hit.text))
        if self._with_bytes:
            cells += _bytes_cells(hit, line)
        position = [_time(hit.timestamp_ms), hit.topic, hit.partition, hit.offset]
        return [*position, *cells]

    def _write_rows(self, rows: Iterable[Sequence[object]]) -> None:
        self._screen.write(csv_lines(rows))


def csv_lines(rows: Iterable[Iterable[object]]) -> bytes:
    """Encode each row as one line."""
    text = io.StringIO()
    csv.writer(text, lineterminator="\n").writerows(rows)
    return text.getvalue().encode("utf-8", "replace")


def _column_name(field: str, last_columns: Sequence[str]) -> str:
    """Keep the names distinct, because many readers lose one of two columns with the same name."""
    if field == _ALL:
        return _ALL_COLUMN
    return f"fields.{field}" if field in (*_POSITION_COLUMNS, _ALL_COLUMN, *last_columns) else field


def _bytes_cells(hit: SearchHit, line: str) -> list[str]:
    """Return the cells of ``_BYTES_COLUMNS``. CSV has no null, so two of them mark it."""
    key = safe_cell((readable(hit.key, hit.decoded_key) or b"").decode("utf-8", "replace"))
    headers = content_object(None, None, hit.headers)["headers"] if hit.headers else None
    return [
        _base64_unless(line, hit.value),
        json.dumps(hit.value is None),
        json.dumps(hit.key is not None),
        key,
        _base64_unless(key, hit.key),
        json.dumps(headers) if headers else "",
    ]


def _base64_unless(cell: str, data: bytes | None) -> str:
    """Return the bytes in Base64, unless the cell has exactly them."""
    if not data or cell.encode() == data:
        return ""
    # A spreadsheet would run a cell that begins with a plus. Decoders skip the space before it.
    text = base64.b64encode(data).decode()
    return f" {text}" if _FORMULA.match(text) else text


def _time(time_ms: int) -> str:
    """Unlike ``format_timestamp``, this ends in ``+00:00``, which scripts expect."""
    moment = local(time_ms, UTC)
    return moment.isoformat(timespec="milliseconds") if moment else str(time_ms)


def safe_cell(text: str) -> str:
    """Return a text that can neither control a terminal nor run in a spreadsheet."""
    text = _CONTROL.sub(lambda found: f"\\x{ord(found[0]):02x}", text)
    return f"'{text}" if _FORMULA.match(text) else text
