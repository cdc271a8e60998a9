"""Writes hits as CSV, for spreadsheets."""

import base64
import json
from collections.abc import Iterable, Iterator, Sequence
from datetime import UTC

from millstream import SearchHit
from millstream.shared.search.local_buckets import local
from millstream_server.cli.commands.logs.csv_cells import Cell, Digits, csv_lines, inert_text
from millstream_server.cli.commands.logs.screen import Screen
from millstream_server.cli.records.decoded_output import readable
from millstream_server.cli.records.record_format import content_object

_ALL = "*"
_POSITION_COLUMNS = ("timestamp", "topic", "partition", "offset")
_ALL_COLUMN = "fields"
_LINE_COLUMN = "line"
_BYTES_COLUMNS = ("value_base64", "tombstone", "has_key", "key", "key_base64", "headers")
_NUMBER_STARTS = tuple("-0123456789")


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

    def _row(self, hit: SearchHit) -> list[Cell]:
        values = hit.parsed_fields()
        if _ALL in self._fields:
            values[_ALL] = json.dumps(values)
        numbers = _json_numbers(hit.text, values)
        cells: list[Cell] = [_time(hit.timestamp_ms), hit.topic, hit.partition, hit.offset]
        cells += [numbers.get(name, values.get(name)) for name in self._fields]
        cells.append(hit.text)
        return [*cells, *_bytes_cells(hit)] if self._with_bytes else cells

    def _write_rows(self, rows: Iterable[Sequence[Cell]]) -> None:
        self._screen.write(csv_lines(rows))


def _column_name(field: str, last_columns: Sequence[str]) -> str:
    """Keep the names distinct, because many readers lose one of two columns with the same name."""
    if field == _ALL:
        return _ALL_COLUMN
    return f"fields.{field}" if field in (*_POSITION_COLUMNS, _ALL_COLUMN, *last_columns) else field


def _json_numbers(line: str, values: dict[str, str]) -> dict[str, Digits]:
    """Return the fields that are numbers in the line's JSON. The broker sends all values as text,
    and a name may lack the start of its path, such as ``attributes``."""
    if not any(value.startswith(_NUMBER_STARTS) for value in values.values()):
        return {}
    try:
        leaves = list(_leaves("", json.loads(line, parse_int=Digits, parse_float=Digits)))
    except ValueError, RecursionError:
        return {}
    numbers = {}
    for name, value in values.items():
        found = [leaf for path, leaf in leaves if leaf == value and path.endswith(f".{name}")]
        if found and all(isinstance(leaf, Digits) for leaf in found):
            numbers[name] = Digits(value)
    return numbers


def _leaves(path: str, value: object) -> Iterator[tuple[str, object]]:
    if isinstance(value, dict):
        for name, member in value.items():
            yield from _leaves(f"{path}.{name}", member)
    elif isinstance(value, list):
        for element in value:
            yield from _leaves(path, element)
    else:
        yield path, value


def _bytes_cells(hit: SearchHit) -> list[Cell]:
    """Return the cells of ``_BYTES_COLUMNS``. CSV has no null, so two of them mark it."""
    key = (readable(hit.key, hit.decoded_key) or b"").decode("utf-8", "replace")
    headers = content_object(None, None, hit.headers)["headers"] if hit.headers else None
    return [
        _base64_unless(hit.text, hit.value),
        hit.value is None,
        hit.key is not None,
        key,
        _base64_unless(key, hit.key),
        json.dumps(headers) if headers else None,
    ]


def _base64_unless(text: str, data: bytes | None) -> str | None:
    """Return the bytes in Base64, unless the cell of this text has exactly them."""
    if not data or inert_text(text).encode() == data:
        return None
    return base64.b64encode(data).decode()


def _time(time_ms: int) -> str:
    """Unlike ``format_timestamp``, this ends in ``+00:00``, which scripts expect."""
    moment = local(time_ms, UTC)
    return moment.isoformat(timespec="milliseconds") if moment else str(time_ms)
