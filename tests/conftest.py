"""Fixtures that several test folders use."""

import logging

import pytest
import structlog


@pytest.fixture(scope="module")
def quiet_nodes():
    """A ``Cluster`` lowers its logging only if structlog is unconfigured, and any earlier test that
    captured logs has left it configured."""
    before = structlog.get_config()["wrapper_class"]
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.ERROR))
    yield
    structlog.configure(wrapper_class=before)
