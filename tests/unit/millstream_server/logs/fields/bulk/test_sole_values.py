"""Names that occur only as pairs get the same values with and without a table of occurrences."""

from random import Random

import numpy as np
import pyarrow as pa
import pytest

from millstream_server.logs.derived_fields.listable_names import is_listable
from millstream_server.logs.fields.bulk.listed_values import listed_values
from millstream_server.logs.fields.bulk.model.raw_lines import RawLines
from millstream_server.logs.fields.bulk.names import LineNames
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.logs.fields.own_values.value_groups import group_texts
from tests.fakes.odd_lines import odd_lines

VALUES = ["1", "2.50", "true", "", "a", "a.", "(a)", "a)", "é", "用户", "户用", "'a b'", '"a b"']
ODD_VALUES = ['"a\\"b"', '"k1=2"', "/a?k2=3&k3=4", '{"k4":5}', "\\u0041", "'a", "a=b"]
SENTENCES = ["saw {}", "INFO got Cart({}) back", "{}", "GET /a?{} failed", "12:00:00 WARN [{}]"]


def described(raw, *, with_sole_names):
    """Return the attributes of each field's values, and the names that needed no table."""
    lines = ParsedLines(raw)
    names = LineNames(lines, is_listable, with_prefixes=False)
    listed = names if with_sole_names else None
    keys = pa.nulls(len(raw), pa.binary())
    fields = {}
    for found in listed_values(lines, names.counts, listed, lambda: keys, group_texts):
        flags = (found.type_codes, found.is_alone, found.is_original, found.counts_line)
        columns = [np.broadcast_to(each, len(found.rows)).tolist() for each in flags]
        values = sorted(zip(found.rows.tolist(), found.texts, *columns, strict=True))
        fields[found.name] = values, found.rows_without_value.tolist(), found.is_in_headers
    return fields, {name for name in fields if not lines.has_column(name)}


def line_with_pairs(random):
    values = random.choices([*VALUES * 10, *ODD_VALUES], k=random.randrange(1, 5))
    pairs = [f"k{random.randrange(300)}={value}" for value in values]
    return random.choice(SENTENCES).format(random.choice((" ", ",", ", ", "&")).join(pairs))


@pytest.mark.parametrize("seed", range(5))
def test_sole_pairs_have_the_values_of_their_tables(seed):
    random = Random(seed)
    values, headers = odd_lines(random, 20)
    texts = [line_with_pairs(random).encode() for _ in range(200)]
    raw = RawLines.of([*values, *texts], [*headers, *[()] * len(texts)])
    found, sole = described(raw, with_sole_names=True)
    assert found == described(raw, with_sole_names=False)[0]
    assert len(sole) > 30


@pytest.mark.parametrize(
    ("other", "is_sole"),
    [
        (b"saw Cart(id=3, n=4)", True),
        (b"saw n=3 and n=4", False),
        (b"GET /cart?n=3 failed", False),
        (b'saw text="got n=3"', False),
        (b'{"n":3}', False),
        (b'saw {"n":3}', False),
    ],
)
def test_a_pair_needs_a_table_only_if_its_name_also_occurs_otherwise(other, is_sole):
    raw = RawLines.of([b"saw n=1, again", other])
    found, sole = described(raw, with_sole_names=True)
    assert found == described(raw, with_sole_names=False)[0]
    assert ("n" in sole) == is_sole
