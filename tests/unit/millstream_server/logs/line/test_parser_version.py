"""Sealed segments store the parser's results, so a change of the results needs a new version."""

from functools import cache
from hashlib import sha256
from random import Random

import pytest

from millstream_server.logs.columns.cells import cell_of
from millstream_server.logs.line.fields import LineField
from millstream_server.logs.line.fine_time import nanos_of
from millstream_server.logs.line.formats.level_names import LEVELS
from millstream_server.logs.line.formats.table import FORMATS
from millstream_server.logs.line.version import PARSER_VERSION
from tests.fakes.odd_lines import FIELDS, SAMPLE_TEXTS, Records, odd_lines
from tests.log_formats import WRAPPERS

# For each version, the digests of the table of formats and of the results. Add an entry for a new
# version. Replace one only if the samples, their generators or the names of classes and fields have
# changed, but not the parser.
DIGESTS = {1: ("ad5588564cd67d91", "9e511549c8a29128")}


def digest(value):
    return sha256(ascii(value).encode()).hexdigest()[:16]


def test_the_table_of_formats_changes_only_with_the_version_of_the_parser():
    for_readers = ("title", "samples", "routine")
    rows = [
        [getattr(row, name) for name in row.__struct_fields__ if name not in for_readers]
        for row in FORMATS
    ]
    assert digest((rows, LEVELS)) == DIGESTS[PARSER_VERSION][0], "increase PARSER_VERSION"


@pytest.mark.slow
def test_the_results_change_only_with_the_version_of_the_parser():
    random, results, field_named = Random(1), [], cache(LineField)
    wrapped = [wrap(text).encode() for wrap in (str, *WRAPPERS.values()) for text in SAMPLE_TEXTS]
    for lines in (Records(wrapped), *(odd_lines(random, 10) for _ in range(150))):
        for row, value in enumerate(lines.values):
            line = lines.line(row)
            names = sorted({*FIELDS, *line.names()})
            results.append([(name, cell_of(field_named(name), line)) for name in names])
            results.append(nanos_of(value and value.replace(b".123", b".1234"), 1769860800123))
    assert digest(results) == DIGESTS[PARSER_VERSION][1], "increase PARSER_VERSION"
