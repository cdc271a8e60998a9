"""Sealed segments store the parser's results, so a change of its logic needs a new version.

A change of the table of formats needs none. This test therefore gives the parser a table and lines
that never change: the table of release 0.4.0, and the lines of a golden file.
"""

from contextlib import closing
from functools import cache
from hashlib import sha256
from pathlib import Path

import pytest

from millstream_server.logs.fields.version import PARSER_VERSION
from millstream_server.runtime.system.production import SystemFiles
from millstream_server.sealing.format_changes.recording import recorded_table
from millstream_server.sealing.parquet.reader import SealedFile
from tests.fakes.odd_lines import FIELDS
from tests.fakes.other_tables import modules_with

GOLDEN = Path(__file__).parents[2] / "sealing" / "golden" / "other-table" / "golden.parquet"
# The digest of each version's results. Add an entry for a new version. Replace one only if
# ``FIELDS`` or the names of classes and their fields have changed, but not the parser.
DIGESTS = {1: "e1f5371c9609dd90", 2: "8819b8072fe2a869"}


def golden_records():
    with closing(SystemFiles().open(str(GOLDEN), read_only=True)) as file:
        sealed = SealedFile(file)
        for group in range(len(sealed.groups)):
            headers = sealed.read_header_sets([group])
            for row, value in enumerate(sealed.read(group, ["value"])["value"].to_pylist()):
                yield value, headers.at(row)


@pytest.mark.slow
def test_the_results_for_one_table_change_only_with_the_version_of_the_parser():
    fields, cells, fine_time = modules_with(
        recorded_table(b""),
        "logs.fields.own_values.line_field",
        "logs.fields.own_values.cells",
        "logs.fields.times.fine_time",
    )
    field_named = cache(fields.LineField)
    results = []
    for value, headers in golden_records():
        line = fields.ParsedLine("", None, value, headers)
        names = sorted({*FIELDS, *line.names()} - {"message"})  # No file has a column for it.
        results.append([(name, cells.cell_of(field_named(name).read(line))) for name in names])
        results.append(
            fine_time.nanos_of(value and value.replace(b".123", b".1234"), 1769860800123)
        )
    digest = sha256(ascii(results).encode()).hexdigest()[:16]
    assert digest == DIGESTS.get(PARSER_VERSION), "increase PARSER_VERSION"
