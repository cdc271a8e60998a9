"""A kernel accepts the same cells as the Python function of its term."""

import re
from random import Random

import pytest

from millstream_server.logs.columns.buffers import binary_array
from millstream_server.logs.columns.cells import IRREGULAR, CellReadings, as_readings
from millstream_server.logs.columns.table import Cells, FieldTable
from millstream_server.logs.columns.text_column import MAY_HAVE_CASE, TextColumn
from millstream_server.logs.columns.text_tests import CellTest
from millstream_server.logs.formats.folding import fold
from millstream_server.search.language.parser import parse_query
from millstream_server.search.terms.in_group import InGroup
from millstream_server.search.terms.values import abbreviated

PARTS = (
    "",
    "5",
    "50",
    "0",
    "00",
    ".",
    ".0",
    "-",
    "e",
    "E+",
    "2",
    "xx",
    "ß",
    "İ",
    "ss",
    "\n",
    "9" * 16,
)
NULL = CellReadings(None, ("null",), False)


def odd_cells():
    random = Random(0)
    texts = sorted({"".join(random.choices(PARTS, k=3)) for _ in range(1500)} | {"5.50"})
    general = [NULL, CellReadings("5", ("5", "5,"), True)]
    return Cells.of([*texts, *general, None, IRREGULAR, abbreviated("50")])


@pytest.mark.parametrize(
    "condition",
    [
        *("=50", "=5.0", "=0.5", "=-0", "=5e2", "=SSi", "=null", "=5*", "=*s*s", "=5xx"),
        *("===50", "===5.5", '===""'),
        *(">50", "<=0.5", ">=9999999999999999", "<1e300", "~^5.?$", "~(?i)SS|i$"),
    ],
)
@pytest.mark.parametrize("is_event", [False, True])
def test_a_condition_on_many_distinct_cells_agrees_with_its_function(condition, is_event):
    cells = odd_cells()
    term = parse_query(f"n{condition}").for_kind(is_event=is_event)
    accepts = CellTest(term.text_test, is_for_value=isinstance(term, InGroup))
    # These belong to the group only if they are JSON numbers.
    by_type = {"===5.5": ["5.50"], "===50": ["50.0", "50.00", "50.000"]}.get(condition, [])
    undecided = {IRREGULAR, *by_type}
    if condition == "=null":  # The cell does not say whether its text is only a mention.
        undecided.add(NULL)
    expected = [cell not in undecided and accepts(as_readings(cell)) for cell in cells.distinct]
    certain, possible = term.decide(FieldTable(len(expected), {"n": cells}))
    assert certain.tolist() == expected
    assert set(cells.at((possible & ~certain).nonzero()[0])) == undecided


@pytest.mark.parametrize("condition", [">1000", "=10.*", "=17", "~7$", "===17"])
def test_python_tests_few_of_many_distinct_cells(condition):
    calls = []
    test = parse_query(f"n{condition}").text_test
    counted = CellTest(test._replace(accepts=calls.append))
    Cells.of(list(map(str, range(2000)))).test(counted)
    assert len(calls) < 5


def test_a_column_decodes_and_folds_like_python():
    values = [b"skipped", None, b"A\xff", b"\xc3", b"\xa4", "Straße İ \u212a 状".encode(), b""]
    column = TextColumn.decoded(binary_array(values)[1:])
    texts = [(value or b"").decode("utf-8", "replace") for value in values[1:]]
    assert column.texts() == texts
    assert column.folded.texts() == list(map(fold, texts))


def test_the_characters_that_a_column_does_not_fold_have_no_case():
    caseless = re.sub(MAY_HAVE_CASE, "", "".join(map(chr, range(0x80, 0x10000))))
    assert fold(caseless) == caseless
