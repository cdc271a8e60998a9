"""All tests of the chart run Helm."""

import pytest

from tests.programs import installed


@pytest.fixture(autouse=True)
def _helm() -> None:
    installed("helm")
