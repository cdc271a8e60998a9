"""The command line writes the cells of a CSV file as the console does."""

import csv
import io
import json
import random
from decimal import Decimal
from pathlib import Path

import pytest

from millstream_server.cli.commands.logs.csv_cells import Digits, csv_lines

TABLE = Path(__file__).parents[6] / "services/console/test/csv_cells.json"


@pytest.mark.parametrize("example", json.loads(TABLE.read_bytes()), ids=lambda one: one["csv"])
def test_a_cell_is_written_as_in_the_table_that_the_console_shares(example):
    cell = example.get("text", example.get("value"))
    if "digits" in example:
        cell = Digits(example["digits"])
    assert csv_lines([[cell, 7]]).decode() == f"{example['csv']},7\n"


def test_a_decimal_keeps_its_digits_and_an_infinity_is_no_formula():
    assert csv_lines([[Decimal("1E+2"), Decimal("1.10"), float("-inf")]]) == b'100,1.10,"\'-inf"\n'


def test_a_row_with_only_a_missing_value_is_not_a_blank_line():
    assert list(csv.reader(io.StringIO(csv_lines([[None]]).decode()))) == [[""]]


@pytest.mark.parametrize("separator", ",;\t")
def test_no_separator_exposes_a_formula(separator):
    chance = random.Random(1)
    rows = [["".join(chance.choices('a=+@ ";\t\r\n,', k=6)) for _ in "ab"] for _ in range(2000)]
    for row in rows:
        text = io.StringIO(csv_lines([row]).decode(), newline="")
        cells = [cell for parsed in csv.reader(text, delimiter=separator) for cell in parsed]
        assert not any(cell.lstrip().startswith(("=", "+", "@")) for cell in cells), row
