"""Prints the result of a query as it arrives, in one of the formats of ``millstream search``."""

import math
from collections.abc import Iterator, Sequence
from decimal import Decimal
from itertools import chain, islice
from typing import Any

import duckdb
import msgspec
import pyarrow

from millstream_server.cli.commands.logs.csv_cells import csv_lines
from millstream_server.cli.commands.logs.parquet import ParquetFile
from millstream_server.cli.commands.logs.rendering.json_lines import json_lines
from millstream_server.cli.commands.logs.screen import Screen
from millstream_server.sql.columns import folded, quoted
from millstream_server.sql.table import table_rows

_ROWS_PER_BATCH = 2048
# A table is kept in memory to measure its columns, so a longer result repeats the header.
_ROWS_PER_TABLE = 10_000
_INTEGERS = ("tinyint", "smallint", "integer", "bigint")
# DuckDB converts the values of all other types to text.
_NATIVE_TYPES = {*_INTEGERS, *(f"u{name}" for name in _INTEGERS)}
_NATIVE_TYPES |= {"hugeint", "float", "double", "decimal", "boolean"}
_NESTED_TYPES = {"list", "array", "struct", "map", "tuple"}
_TIME_TYPES = {"timestamp with time zone", "timestamp", "timestamptz_ns"}


def print_result(
    screen: Screen, result: duckdb.DuckDBPyRelation, form: str, rows_max: int | None
) -> None:
    """Run the query, and print at most ``rows_max`` rows. Raises duckdb.Error."""
    names = _distinct(result.columns)
    if form == "parquet":
        _print_parquet(screen, result, names)
        return
    is_json = [kind.id in _NESTED_TYPES or str(kind) == "JSON" for kind in result.types]
    is_text = form in ("text", "wide")
    if form == "csv":
        screen.write(csv_lines([names]))
    is_empty = True
    size = _ROWS_PER_TABLE if is_text else _ROWS_PER_BATCH
    for rows in _row_lists(screen, _printable(result, iso_times=not is_text), size, rows_max):
        is_empty = False
        if is_text:
            screen.write_rows(table_rows(names, rows, screen.width, clips=form == "text"))
        elif form == "csv":
            screen.write(csv_lines(rows))
        else:
            values = (map(_json_value, row, is_json) for row in rows)
            screen.write(json_lines(dict(zip(names, row, strict=True)) for row in values))
    if is_empty and is_text:
        screen.note("The result has no rows.")


def _distinct(names: Sequence[str]) -> list[str]:
    """Number repeated names, because readers lose one of two columns with the same name."""
    taken: dict[str, str] = {}
    for name in names:
        unique, number = name, 0
        while folded(unique) in taken:
            number += 1
            unique = f"{name}_{number}"
        taken[folded(unique)] = unique
    return list(taken.values())


def _printable(result: duckdb.DuckDBPyRelation, *, iso_times: bool) -> duckdb.DuckDBPyRelation:
    """Convert every column to numbers, booleans or text."""
    expressions = []
    for position, kind in enumerate(result.types, 1):
        if kind.id in _NATIVE_TYPES:
            expressions.append(f"#{position}")
        elif kind.id in _NESTED_TYPES:
            expressions.append(f"to_json(#{position})::VARCHAR")
        elif kind.id in _TIME_TYPES and iso_times:
            # DuckDB writes 2026-01-31 12:00:00+01, which is not valid in RFC 3339.
            with_t = f"replace(#{position}::VARCHAR, ' ', 'T')"
            expressions.append(rf"regexp_replace({with_t}, '([-+]\d\d)$', '\1:00')")
        else:
            expressions.append(f"#{position}::VARCHAR")
    return result.project(", ".join(expressions))


def _row_lists(
    screen: Screen, result: duckdb.DuckDBPyRelation, size: int, rows_max: int | None
) -> Iterator[list[tuple[Any, ...]]]:
    if rows_max is None:
        # DuckDB's batches can have any size: each thread of an aggregation returns its own.
        remaining = chain.from_iterable(
            zip(*(column.to_pylist() for column in batch.columns), strict=True)
            for batch in _batches(result.to_arrow_reader(_ROWS_PER_BATCH))
        )
        while rows := list(islice(remaining, size)):
            yield rows
    elif rows := result.limit(rows_max + 1).fetchall():
        yield rows[:rows_max]
        if len(rows) > rows_max:
            screen.note(f"These are the first {rows_max} rows, and there are more: use --all.")


def _json_value(value: Any, is_json: bool) -> object:
    if isinstance(value, Decimal):
        return msgspec.Raw(format(value, "f"))
    if isinstance(value, float) and not math.isfinite(value):
        return str(value)  # JSON has no such numbers, and null would hide them.
    if is_json and value is not None:
        try:
            return msgspec.Raw(msgspec.json.format(value, indent=-1))
        except msgspec.DecodeError:  # DuckDB writes NaN within JSON.
            return value
    return value


def _print_parquet(screen: Screen, result: duckdb.DuckDBPyRelation, names: list[str]) -> None:
    # Arrow's intervals have no counterpart that pyarrow can write to Parquet.
    casts = ("::VARCHAR" if kind.id == "interval" else "" for kind in result.types)
    columns = (
        f"#{position}{cast} AS {quoted(name)}"
        for position, (cast, name) in enumerate(zip(casts, names, strict=True), 1)
    )
    reader = result.project(", ".join(columns)).to_arrow_reader(_ROWS_PER_BATCH)
    file = ParquetFile(screen, reader.schema)
    for batch in _batches(reader):
        file.write(batch)
    file.finish()


def _batches(reader: Any) -> Iterator[Any]:
    try:
        yield from reader
    except (OSError, pyarrow.ArrowException) as error:  # Arrow wraps the errors of the query.
        raise duckdb.Error(str(error)) from error
