"""The pytest plugin that provides the ``millstream_cluster`` fixture."""

from collections.abc import Iterator
from typing import Any

import pytest


def pytest_configure(config: pytest.Config) -> None:
    """Register the marker."""
    text = "millstream(**arguments): arguments of millstream.testing.Cluster for the fixture"
    config.addinivalue_line("markers", text)


@pytest.fixture
def millstream_cluster(request: pytest.FixtureRequest) -> Iterator[Any]:
    """Start a new ``millstream.testing.Cluster`` for the test."""
    from millstream.testing import Cluster

    marker = request.node.get_closest_marker("millstream")
    with Cluster(**(marker.kwargs if marker else {})) as cluster:
        yield cluster
