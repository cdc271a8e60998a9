"""The field columns of a sealed file, and their names in Parquet."""

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Mapping, Sequence
from typing import Literal
from zlib import crc32

import msgspec

from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.parsers.matching.parser_set import NO_PARSERS, ParserSet

Kind = Literal["text", "integer", "float"]

COLUMNS_MAX = 24
# The fields that only users' parsers know get further columns, so that they displace no others.
_PARSED_COLUMNS_MAX = 6
#: The labels of a line that was not pushed come from these fields.
STANDARD_FIELDS = ("level", "service", "host")
#: Every file has these columns, with these types. A line with several values has its main value.
FIXED_KINDS: dict[str, Kind] = {**dict.fromkeys(STANDARD_FIELDS, "text"), "status": "integer"}
#: The column for the parts of cells that the other columns cannot hold.
NOTES = "field_notes"


class FieldColumn(msgspec.Struct, frozen=True):
    """The column of one field."""

    #: The name in queries.
    field: str
    #: The name in Parquet.
    name: str
    kind: Kind


def columns_for(
    kinds: Mapping[str, Kind], reserved: Collection[str], parsers: ParserSet = NO_PARSERS
) -> list[FieldColumn]:
    """Return columns for the fixed fields, and for the first of these fields that fit.

    SQL engines ignore the case of names, and read a dot as a path. A name therefore has only
    lower-case letters, digits and underscores, and differs from the ``reserved`` names.
    """
    others = [field for field in kinds if field not in FIXED_KINDS]
    parsed = [
        field
        for field in others
        if field in parsers.field_names and not LineField(field).is_in_formats
    ]
    usual = [field for field in others if field not in parsed]
    competing = usual + parsed[_PARSED_COLUMNS_MAX:]
    chosen = parsed[:_PARSED_COLUMNS_MAX] + competing[: COLUMNS_MAX - len(FIXED_KINDS)]
    reserved = {NOTES, *map(str.lower, reserved)}
    columns: dict[str, FieldColumn] = {}
    # A field whose name is already safe keeps it.
    for field in (*FIXED_KINDS, *sorted(chosen, key=lambda name: (_safe(name) != name, name))):
        name = _safe(field)
        if name in reserved or not name[:1].isalpha():
            name = f"field_{name}"
        while name in columns or name in reserved:
            name += f"_{crc32(field.encode()):08x}"
        columns[name] = FieldColumn(field, name, FIXED_KINDS.get(field) or kinds[field])
    return list(columns.values())


def merged_columns(
    files: Sequence[tuple[Sequence[FieldColumn], int]],
    reserved: Collection[str],
    parsers: ParserSet = NO_PARSERS,
) -> list[FieldColumn]:
    """Return the columns for a merge of files, given the columns and the row count of each.

    A column remains if three quarters of the rows have it, because parsing the other rows to fill
    it takes three times as long as removing it from a row. It gets the narrowest type that includes
    the types in all files.
    """
    rows: Counter[str] = Counter()
    kinds: dict[str, list[Kind]] = defaultdict(list)
    for columns, row_count in files:
        for column in columns:
            rows[column.field] += row_count
            kinds[column.field].append(column.kind)
    total = sum(row_count for _, row_count in files)
    kept = [field for field, row_count in rows.most_common() if 4 * row_count >= 3 * total]
    width = ("integer", "float", "text").index
    return columns_for({field: max(kinds[field], key=width) for field in kept}, reserved, parsers)


def _safe(field: str) -> str:
    return re.sub("[^a-z0-9_]+", "_", field.lower()).strip("_")
