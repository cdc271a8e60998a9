"""The check of the lowest versions runs rarely, so a moved test would break it unnoticed."""

from tests.repository import ROOT
from tools.checks.lowest_versions import TESTS


def test_every_listed_test_exists():
    assert [path for path in TESTS if not (ROOT / path).exists()] == []
