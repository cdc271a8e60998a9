"""Parses a file of offsets for ``millstream group reset --from-file``.

The file may be the output of ``group describe`` or ``group reset`` in any format, or the lines
``topic,partition,offset`` that Kafka's tool exports, also after a spreadsheet has saved them. A
line is never skipped without a note.
"""

import csv
import json
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from millstream_server.cli.invocation.failures import UsageError
from millstream_server.cli.records.positions import PartitionId

_JSON = re.compile(r"\{|\[\s*([{\]]|$)")
_YAML = re.compile(r"(#.*\n\s*)*+(---\s+)?- (\{\s*)?\w+:")
_SPACE = re.compile(r"\s*")
# Spreadsheets and data frames may add ".0". In "1.000" the dot may separate thousands.
_WHOLE_NUMBER = re.compile(r"\+?([0-9]{1,19})(\.00?)?")
# Topic names contain none of these.
_DELIMITERS = "\t;,|:"
_NUMBER_CELL = re.compile(rf'(^|[\s"{_DELIMITERS}])[0-9]+($|[\s"{_DELIMITERS}])')
# Column titles without case and punctuation. Of the offset columns, the first that exists is used.
_TOPIC_TITLES = ("topic", "topicname")
_PARTITION_TITLES = ("partition", "partitionid")
_OFFSET_TITLES = ("newoffset", "offset", "committed", "committedoffset", "currentoffset")
_GROUP_TITLES = ("group", "groupid", "consumergroup")


@dataclass
class OffsetFile:
    """The content of a file of offsets."""

    offsets: dict[PartitionId, int] = field(default_factory=dict)
    # One sentence for each part of the file that was skipped.
    notes: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class _OffsetEntry:
    # Its line or position in the file, for messages.
    where: str
    group: str | None
    topic: str
    partition: object
    # None if the group has committed nothing.
    offset: object


@dataclass(frozen=True)
class _ColumnIndexes:
    """The index of each column, and the number of columns."""

    topic: int
    partition: int
    offset: int
    group: int | None
    count: int
    # True if the header has spaces between its titles, and no delimiter.
    is_aligned: bool = False


_WITHOUT_HEADER = {3: _ColumnIndexes(0, 1, 2, None, 3), 4: _ColumnIndexes(1, 2, 3, 0, 4)}


def parse_offsets(text: str, group: str, source: str = "the file") -> OffsetFile:
    """Parse the offset of each partition. If the file has several groups, only the offsets of
    ``group`` are used. Raises ValueError."""
    found = OffsetFile()
    if _JSON.match(text.strip()):
        entries = list(_from_documents(_json_documents(text, found.notes), group))
    elif _YAML.match(text.strip()):
        entries = list(_from_documents(_yaml_documents(text, source), group))
    else:
        entries = list(_from_lines(text, found.notes))
    others: dict[str, None] = {}
    for entry in entries:
        if entry.group not in (None, group):
            others[str(entry.group)] = None
        elif entry.offset is None:
            found.notes.append(f"skipped {entry.where}: it has no committed offset")
        else:
            _add(found.offsets, entry)
    names = ", ".join(others)
    if not found.offsets:
        raise ValueError(f"it has no offsets for the group {group}" + (names and f", only {names}"))
    if others:
        found.notes.append(f"skipped the offsets of other groups: {names}")
    return found


def _add(offsets: dict[PartitionId, int], entry: _OffsetEntry) -> None:
    partition = _number(entry.where, "partition", entry.partition)
    offset = _number(entry.where, "offset", entry.offset)
    earlier = offsets.setdefault((entry.topic, partition), offset)
    if earlier != offset:
        raise ValueError(
            f"{entry.where}: {entry.topic}:{partition} is listed twice, with the offsets {earlier} "
            f"and {offset}"
        )


def _number(where: str, name: str, value: object) -> int:
    if found := _WHOLE_NUMBER.fullmatch(str(value).strip()):
        return int(found[1])
    raise ValueError(
        f"{where}: {value!r} is not a valid {name}: write a number of 0 or more, digits only"
    )


def _json_documents(text: str, notes: list[str]) -> list[Any]:
    """Return the items of one JSON document, or of several as in JSON Lines."""

    def mapping(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        last = dict(pairs)
        replaced = (f"{key}: {json.dumps(value)}" for key, value in pairs if last[key] != value)
        notes.extend(f"skipped {pair}, because its entry sets the key again" for pair in replaced)
        return last

    items: list[Any] = []
    at = len(text) - len(text.lstrip())
    while at < len(text):
        try:
            document, at = json.JSONDecoder(object_pairs_hook=mapping).raw_decode(text, at)
        except ValueError as error:
            raise ValueError(f"it is not valid JSON: {error}") from None
        items += document if isinstance(document, list) else [document]
        if space := _SPACE.match(text, at):
            at = space.end()
    return items


def _yaml_documents(text: str, source: str) -> list[Any]:
    from millstream_server.cli.invocation.yaml_file import parse_yaml

    try:
        return parse_yaml(text.encode(), source, list[Any])
    except UsageError as error:
        raise ValueError(f"it is not valid YAML: {error.message}") from None


def _from_documents(items: list[Any], group: str) -> Iterator[_OffsetEntry]:
    rows: list[tuple[str | None, Any]] = []
    for item in items:
        if isinstance(item, dict) and isinstance(item.get("offsets"), list):
            # The offsets of a single group may be copied to a group with another name.
            name = group if len(items) == 1 else str(item.get("groupId"))
            rows += [(name, row) for row in item["offsets"]]
        else:
            rows.append((None, item))
    for number, (owner, row) in enumerate(rows, 1):
        try:
            offset = row["offset"] if "offset" in row else row["committedOffset"]
            yield _OffsetEntry(
                f"entry {number}", owner, str(row["topic"]), row["partition"], offset
            )
        except KeyError, TypeError:
            shown = json.dumps(row, default=str)
            raise ValueError(f"{shown} has no topic, partition and offset") from None


def _from_lines(text: str, notes: list[str]) -> Iterator[_OffsetEntry]:
    lines = [
        (f"line {number}", line)
        for number, line in enumerate(text.splitlines(), 1)
        if line.strip(f'{_DELIMITERS}" \xa0') and not line.lstrip().startswith(("#", "sep="))
    ]
    start = _table_start(lines)
    notes += [f"skipped {where} as a title: {line.strip()!r}" for where, line in lines[:start]]
    header = None
    width = 0
    for where, line in lines[start:]:
        if new_header := _header(where, line):
            header = new_header
            continue
        # An empty offset cell is kept, even at the end of the line.
        cells = _row_cells(line, header, header.offset + 1 if header else width or 3)
        width = width or len(cells)
        columns = header or _WITHOUT_HEADER.get(width)
        if columns is None or not _fits(cells, columns):
            shape = "topic,partition,offset"
            if header is not None:
                shape = "a row of the table above it"
            elif width == 4:
                shape = f"group,{shape}"
            raise ValueError(f"{where} is not {shape}: {line.strip()!r}")
        partition, offset = cells[columns.partition], cells[columns.offset]
        has_no_offset = offset == "-" or (not offset and _WHOLE_NUMBER.fullmatch(partition))
        yield _OffsetEntry(
            where,
            None if columns.group is None else cells[columns.group],
            cells[columns.topic],
            partition,
            None if has_no_offset else offset,
        )


def _table_start(lines: list[tuple[str, str]]) -> int:
    """Return the index of the first line after any title lines. Raises ValueError."""
    delimiter = ""
    for at, (where, line) in enumerate(lines):
        if _header(where, line):
            return at
        if _is_row(line):
            delimiter = _delimiter(line)
            break
    # Without a header, a line that has a number and the delimiter of the rows is not a title: it
    # may be a row with a mistake.
    for at, (_, line) in enumerate(lines):
        if _NUMBER_CELL.search(line) and delimiter in line.rstrip(f"{_DELIMITERS} "):
            return at
    return 0


def _is_row(line: str) -> bool:
    cells = _cells(line)
    return (
        len(cells) in _WITHOUT_HEADER
        and " " not in cells[-3]  # a title may end with a time of day
        and all(map(_WHOLE_NUMBER.fullmatch, cells[-2:]))
    )


def _row_cells(line: str, header: _ColumnIndexes | None, keep: int) -> list[str]:
    """Split a row into cells. A row of an aligned table is split only at spaces, because a cell
    such as an IPv6 address or a client ID may contain delimiters."""
    if header is not None and header.is_aligned:
        cells = line.split()
        if len(cells) > header.partition and cells[header.partition].isdigit():
            return cells
    return _cells(line, keep)


def _fits(cells: list[str], columns: _ColumnIndexes) -> bool:
    needed = max(columns.topic, columns.partition, columns.offset, columns.group or 0)
    # In a table with a header that is aligned with spaces, a note may take several cells.
    has_note = columns.is_aligned and columns.count > needed + 1
    return (
        len(cells) > needed
        and (len(cells) <= columns.count or has_note)
        and bool(cells[columns.topic])
    )


def _header(where: str, line: str) -> _ColumnIndexes | None:
    """Return the columns that a header names, or None for any other line. Raises ValueError."""
    # Titles in a table that is aligned with spaces may contain single spaces.
    is_aligned = not _delimiter(line)
    is_padded = is_aligned and "  " in line.strip()
    cells = re.split(r"\s{2,}", line.strip()) if is_padded else _cells(line)
    titles = [re.sub(r"[^a-z0-9]", "", cell.lower()) for cell in cells]

    def index(names: tuple[str, ...]) -> int | None:
        return next((titles.index(name) for name in names if name in titles), None)

    topic, partition, offset = map(index, (_TOPIC_TITLES, _PARTITION_TITLES, _OFFSET_TITLES))
    if topic is None or partition is None:
        return None
    if offset is None:
        raise ValueError(f"the header in {where} has no column named offset")
    return _ColumnIndexes(topic, partition, offset, index(_GROUP_TITLES), len(titles), is_aligned)


def _delimiter(line: str) -> str:
    """Return the delimiter that occurs at least twice in a line, or an empty string."""
    # A tab at the end of the line counts only if the line also has one between its cells.
    inner = (delimiter for delimiter in _DELIMITERS if delimiter in line.strip())
    return next((delimiter for delimiter in inner if line.lstrip().count(delimiter) >= 2), "")


def _cells(line: str, keep: int = 0) -> list[str]:
    """Split a line into cells. Trailing empty cells are removed, except among the first
    ``keep``."""
    delimiter = _delimiter(line)
    if not delimiter:
        return line.split()
    try:
        row = next(csv.reader([line], delimiter=delimiter, skipinitialspace=True))
    except csv.Error as error:
        raise ValueError(str(error)) from None
    cells = [cell.strip() for cell in row]
    while len(cells) > keep and not cells[-1]:
        cells.pop()
    return cells
