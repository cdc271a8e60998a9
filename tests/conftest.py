"""Keeps a test's logging configuration from reaching later tests.

A ``Cluster`` lowers its logging only if structlog is unconfigured, and capturing logs leaves it
configured. The nodes of later tests would then log into the output of their commands.
"""

import pytest
import structlog


@pytest.fixture(scope="module", autouse=True)
def logging_of_module():
    structlog.reset_defaults()


@pytest.fixture(autouse=True)
def logging_of_test():
    was_configured = structlog.is_configured()
    yield
    if not was_configured:
        structlog.reset_defaults()
