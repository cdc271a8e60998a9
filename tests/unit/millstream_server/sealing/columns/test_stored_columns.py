"""The choice of field columns, their names, and their form in Parquet."""

import io
import json
import re
from random import Random

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from millstream_server.logs.parsers.matching.parser_set import ParserSet
from millstream_server.sealing.columns import arrow
from millstream_server.sealing.columns.choice import choose_columns
from millstream_server.sealing.columns.schema import COLUMNS_MAX, NOTES, columns_for, merged_columns
from tests.fakes.odd_lines import FIELDS, Records, extract, odd_lines
from tests.fakes.parsed_lines import rule
from tests.log_formats import WRAPPERS

pytestmark = pytest.mark.slow

STANDARD = {"level": "text", "service": "text", "host": "text", "status": "integer"}


def lines_of(texts):
    return Records([text.encode() for text in texts])


def kinds_of(columns):
    return {column.field: column.kind for column in columns}


def through_parquet(columns, arrays):
    file, schema = io.BytesIO(), pa.schema(arrow.arrow_fields(columns))
    pq.write_table(pa.table(arrays, schema=schema), file, row_group_size=25)
    texts = [field.name for field in schema if field.type == pa.string()]
    return pq.ParquetFile(file, read_dictionary=texts).read()


def stored(columns, lines):
    table = extract([*kinds_of(columns)], lines)
    return through_parquet(columns, arrow.to_arrow(columns, table, lines.parsed))


def rows_of(table):
    return {field: cells.at(np.arange(table.row_count)) for field, cells in table.columns.items()}


@pytest.mark.parametrize("seed", range(40))
def test_cells_survive_columns_of_any_type_and_a_change_of_columns(seed):
    random = Random(seed)
    lines = odd_lines(random, 60)
    kinds = {field: random.choice(("text", "integer", "float")) for field in FIELDS[:12]}
    old = columns_for(kinds, ())
    new = random.choice(
        (old, choose_columns(lines.parsed(), ()), columns_for({"file": "float"}, ()))
    )
    before = stored(old, lines)
    after = through_parquet(new, arrow.converted(old, before, new, lines.parsed().table_to_store))
    for columns, table in ((old, before), (new, after)):
        expected = extract([*kinds_of(columns)], lines)
        assert rows_of(arrow.from_arrow(columns, table)) == rows_of(expected)


def test_sql_engines_see_numbers_nulls_and_usual_levels():
    lines = lines_of(['{"level":"warn","n":1.50}', '{"level":50,"n":null}', '{"n":2}'])
    table = stored(columns_for({"n": "float"}, ()), lines).to_pydict()
    assert table["level"] == ["WARNING", "ERROR", None]
    assert table["n"] == [1.5, None, 2.0]
    assert table[NOTES][2] is None


def test_the_fixed_columns_have_the_main_value_of_a_line_with_several():
    texts = [b"status=500 after status=200 service=db", b'{"status":[404,7],"level":["warn","x"]}']
    table = stored(columns_for({}, ()), Records(texts, [[("service", b"shop")]] * 2)).to_pydict()
    assert (table["status"], table["service"]) == ([500, 404], ["shop", "shop"])
    assert table["level"] == [None, "WARNING"]


@pytest.mark.parametrize("kind", ["integer", "float", "text"])
def test_values_in_a_sentence_share_their_notes_and_stay_regular(kind):
    columns = columns_for({"n": kind}, ())
    lines = lines_of(f"Order(n={n}{',.)'[n % 3]} paid" for n in range(1000))
    table = stored(columns, lines)
    assert len(set(table[NOTES].to_pylist())) == 3
    assert rows_of(arrow.from_arrow(columns, table))["n"] == rows_of(extract(["n"], lines))["n"]
    # Version 0.4.0 ignores the suffix.
    assert json.loads(table[NOTES][0].as_py()) == {"n": {"irregular": True, "suffix": ","}}


def test_notes_do_not_store_the_ids_that_appear_in_a_column_of_numbers():
    columns = columns_for({"n": "integer"}, ())
    table = stored(columns, lines_of(f"n=id{number}" for number in range(1000)))
    assert len(set(table[NOTES].to_pylist())) < 300
    assert arrow.from_arrow(columns, table).cells("n").irregular().sum() > 700


@pytest.mark.parametrize(
    "write",
    [
        json.dumps,
        lambda fields: json.dumps({"message": "paid", "attributes": fields}),
        lambda fields: WRAPPERS["message"](json.dumps(fields)),
        lambda fields: " ".join(f"{name}={value}" for name, value in fields.items()),
    ],
    ids=["json", "nested", "wrapped", "logfmt"],
)
def test_frequent_numbers_and_fields_with_few_values_get_columns(write):
    def fields(n):
        useful = {"bytes": n, "took": n / 8, "path": f"/{n % 9}", "tenant_id": f"t{n % 3}"}
        useless = {"msg": "paid", "ts": n, "user_id": n, "token": f"x{n}", "at": 10**12 + n}
        periodic = {"status": 200} if n % 2 else {f"key{n}": 1}
        return useful | useless | periodic | {"request_id": f"r{n // 8}", "logger_name": "cart"}

    kinds = kinds_of(choose_columns(lines_of(write(fields(n)) for n in range(2048)).parsed(), ()))
    assert kinds == STANDARD | {
        "bytes": "integer",
        "took": "float",
        **dict.fromkeys(("path", "tenant_id", "logger"), "text"),
    }


@pytest.mark.parametrize("values", [[], [None], [b"\xff\x00"] * 9])
def test_records_without_fields_get_the_standard_columns(values):
    lines = Records(values)
    columns = choose_columns(lines.parsed(), ())
    assert kinds_of(columns) == STANDARD
    assert arrow.from_arrow(columns, stored(columns, lines)).row_count == len(values)


def test_constant_fields_are_the_first_to_exceed_the_limit_on_columns():
    constant = {f"a{number}": "x" for number in range(40)}
    columns = choose_columns(
        lines_of(json.dumps(constant | {"z": n}) for n in range(50)).parsed(), ()
    )
    assert len(columns) == COLUMNS_MAX
    assert "z" in kinds_of(columns)


def test_names_of_columns_are_distinct_in_any_case_and_need_no_quotes():
    fields = ["A.b", "a.b", "a_b", "Host", "Offset", "field_offset", "field_notes", "ü", "é", "5xx"]
    columns = columns_for(dict.fromkeys(fields, "text"), ["offset"])
    names = {column.field: column.name for column in columns}
    assert len({*names.values(), "offset", NOTES}) == len(fields) + len(STANDARD) + 2
    assert all(re.fullmatch("[a-z][a-z0-9_]*", name) for name in names.values())
    assert (names["a_b"], names["host"]) == ("a_b", "host")


def test_a_merge_keeps_the_columns_of_most_rows_and_widens_their_types():
    files = [
        ({"n": "integer", "path": "text", "early": "text"}, 60),
        ({"n": "float", "path": "text"}, 30),
        ({"rare": "text"}, 10),
    ]
    merged = merged_columns([(columns_for(kinds, ()), rows) for kinds, rows in files], ())
    assert kinds_of(merged) == STANDARD | {"n": "float", "path": "text"}


def test_the_fields_of_a_users_parser_displace_no_other_column():
    usual = {f"f{number}": "text" for number in range(COLUMNS_MAX)}
    columns = columns_for({"invoice": "text"} | usual, (), ParserSet([rule()]))
    assert kinds_of(columns) == kinds_of(columns_for(usual, ())) | {"invoice": "text"}


@pytest.mark.parametrize(
    ("text", "is_number"),
    [("0.10000000000000001", False), ("1234567890123456.50", False), ("0.10", True)],
)
def test_a_decimal_is_read_as_a_double_only_if_that_keeps_its_digits(text, is_number):
    columns = columns_for({"price": "float"}, ())
    lines = lines_of([f'{{"price":{each}}}' for each in ("2.5", text)])
    table = arrow.from_arrow(columns, stored(columns, lines), as_numbers=["price"])
    if is_number:
        assert table.numbers["price"].tolist() == [2.5, float(text)]
    else:
        assert not table.numbers
        assert rows_of(table)["price"] == ["2.5", text]
