"""Runs each test on both event loops."""

from collections.abc import Mapping

from tests.fakes.event_loops import LOOPS


def pytest_asyncio_loop_factories() -> Mapping[str, object]:
    """See pytest-asyncio."""
    return LOOPS
