"""The levels that a count finds without reading whole lines."""

import json
from random import Random

import numpy as np
import pytest

from millstream_server.logs.fields.bulk import own_levels
from millstream_server.logs.fields.own_values.cells import counted_cell
from millstream_server.logs.fields.own_values.levels import LEVEL
from tests.fakes.odd_lines import Records, odd_lines
from tests.fakes.parsed_lines import ParsedRecords, lines_for_parsers, random_parsers

pytestmark = pytest.mark.slow

STATED = "ERROR retry with level=debug"


@pytest.mark.parametrize("usual", [STATED, json.dumps({"message": STATED})])
@pytest.mark.parametrize("seed", range(2))
def test_odd_lines_among_stated_levels_have_the_levels_of_the_line_parser(usual, seed):
    random = Random(seed)
    for values, headers in (odd_lines(random, 200), lines_for_parsers(random, 3)):
        count = len(values)
        padded = Records(
            [*values, *[usual.encode()] * 3 * count],
            [*(headers or [()] * count), *[()] * 3 * count],
        )
        for records in (padded, ParsedRecords(padded, random_parsers(random))):
            expected = [counted_cell(LEVEL.read(records.line(row))) for row in range(count + 1)]
            assert own_levels.own_levels(records.parsed()).at(np.arange(count + 1)) == expected


def test_a_stated_level_needs_no_table_but_the_level_of_a_status_can_be_overridden():
    access = {"remote_addr": "::1", "request": "GET / HTTP/1.1", "status": 200}
    values = [STATED.encode()] * 9 + [json.dumps(access).encode()] * 2
    lines = Records(values, [()] * 10 + [[("level", b"error")]]).parsed()
    assert own_levels.own_levels(lines).at(np.arange(8, 11)) == ["ERROR", "INFO", "ERROR"]
    assert not lines.has_column("level")
