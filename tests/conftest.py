"""Fixtures that several test folders use."""

import pytest
import structlog


def _restore_logging():
    """A ``Cluster`` lowers its logging only if structlog is unconfigured, and capturing logs leaves
    it configured. The nodes of later tests would then log into the output of their commands."""
    was_configured = structlog.is_configured()
    yield
    if not was_configured:
        structlog.reset_defaults()


logging_of_module = pytest.fixture(_restore_logging, scope="module", autouse=True)
logging_of_test = pytest.fixture(_restore_logging, autouse=True)
