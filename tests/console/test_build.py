"""The console's built files, its copy of the log schema, and its unit tests."""

import gzip
import json
import subprocess
import tomllib

import pytest

from millstream_server.logs.derived_fields import durations
from millstream_server.logs.fields.bookkeeping import BOOKKEEPING, SPAN_BOOKKEEPING
from millstream_server.logs.fields.extraction.members import NESTED
from millstream_server.logs.fields.traces.spans import SPAN_FILTER
from millstream_server.logs.formats.level_names import LEVELS
from millstream_server.logs.formats.text import COLOUR
from tests.console.pages import ROOT, SOURCE

BUILT = ROOT / "services/millstream_server/runtime/web/console_files"
FILES = [path for path in BUILT.rglob("*") if path.is_file()]
COMPRESSED_BYTES_MAX = 400_000


def test_the_compressed_console_is_small():
    assert 0 < sum(len(gzip.compress(path.read_bytes())) for path in FILES) <= COMPRESSED_BYTES_MAX


def test_the_rules_of_the_wheel_include_the_built_files():
    """The wheel has the files of its packages that Git tracks."""
    build = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["hatch"]["build"]
    assert any(BUILT.is_relative_to(ROOT / one) for one in build["targets"]["wheel"]["packages"])
    subprocess.run(["git", "ls-files", "--error-unmatch", *FILES], cwd=ROOT, check=True)


def test_the_console_has_the_colour_codes_field_names_levels_units_and_span_filter_of_the_broker():
    tables = {"colour": COLOUR.pattern, "nested": NESTED, "levels": [names[0] for names in LEVELS]}
    tables["spanFilter"] = SPAN_FILTER
    tables["bookkeeping"] = BOOKKEEPING.pattern
    tables["spanBookkeeping"] = SPAN_BOOKKEEPING.pattern
    tables["unitExponents"] = durations._EXPONENTS
    tables["impliedUnits"] = durations._IMPLIED_UNITS
    copy = json.loads((SOURCE / "src/logs/model/schema.json").read_text())
    assert copy == json.loads(json.dumps(tables))


@pytest.mark.full
def test_the_unit_tests_of_the_console_pass(node_modules):
    subprocess.run(["make", "-C", SOURCE, "test"], check=True)
