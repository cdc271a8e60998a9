"""The types of columns, and the table on a terminal."""

from decimal import Decimal

import pytest

from millstream_server.cli.commands.logs.rendering.terminal_text import painted
from millstream_server.sql.columns import ValueTally
from millstream_server.sql.table import table_rows


@pytest.mark.parametrize(
    ("values", "sql_type", "is_mixed"),
    [
        (["1", "-2"], "BIGINT", False),
        (["1", "2.5", "1e-05"], "DOUBLE", False),
        (["1", "9" * 20], "HUGEINT", False),
        (["0.5", "1.5", "9" * 17], "DECIMAL(38, 1)", False),
        (["0.5", "0.12345678901234567891"], "DECIMAL(38, 20)", False),
        (["1e-05", "0.12345678901234567891"], "VARCHAR", True),
        (["true", "false"], "BOOLEAN", False),
        (["true", "false", "unknown"], "VARCHAR", False),
        (["-", "0.5"], "VARCHAR", True),
        (["", "1"], "VARCHAR", True),
        (["200", "502", "ok"], "VARCHAR", True),
        (["9", "10", "ok", "none", "skipped"], "VARCHAR", True),
        (["1.1", "1.10"], "VARCHAR", True),
        (["0.50", *(f"{n}.5" for n in range(1000))], "DOUBLE", False),
        (["007", "12e345"], "VARCHAR", False),
        ([], "VARCHAR", False),
    ],
)
def test_a_column_has_the_narrowest_type_that_keeps_all_values(values, sql_type, is_mixed):
    tally = ValueTally()
    tally.add((value, 1) for value in values)
    assert (tally.sql_type, tally.is_mixed) == (sql_type, is_mixed)


@pytest.mark.parametrize(
    ("values", "sql_type"),
    [
        (["1", "2"], "BIGINT"),
        (["1", "-0.50"], "DECIMAL(38, 2)"),
        (["9" * 36 + ".25"], "DECIMAL(38, 2)"),
        (["0." + "1" * 38], "DECIMAL(38, 38)"),
        (["0.5", "0.12345678901234567891"], "DECIMAL(38, 20)"),
        (["9" * 37 + ".25"], "VARCHAR"),
        (["0.5", "0.30000000000000004"], "DOUBLE"),
        (["0.5", "1e-05"], "DOUBLE"),
        (["0.5", "1.5", "-"], "VARCHAR"),
    ],
)
def test_the_fractions_of_events_are_decimals_unless_they_are_computed_doubles(values, sql_type):
    tally = ValueTally()
    tally.add(((value, 1) for value in values), of_events=True)
    assert tally.sql_type == sql_type


def lines(rows, width, *, clips=True):
    laid_out = table_rows(["message", "n"], rows, width, clips=clips)
    return [painted(row, color=False) for row in laid_out]


def test_a_table_aligns_numbers_and_shortens_long_texts():
    assert lines([["x" * 50, 0.1 + 0.2], [None, 12]], 40) == [
        "message                                n",
        "───────────────────────────────────  ───",
        "xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx…  0.3",
        "NULL                                  12",
    ]


def test_a_wide_table_has_every_digit():
    rows = lines([[Decimal("1e-10"), 0.1234567890123456]], 80, clips=False)
    assert rows[-1].split() == ["0.0000000001", "0.1234567890123456"]


def test_rows_that_do_not_fit_become_blocks_with_whole_values():
    assert lines([["x" * 50, None]], 40, clips=False) == [f"message  {'x' * 50}", ""]
