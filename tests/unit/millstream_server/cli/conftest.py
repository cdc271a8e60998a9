"""Keeps the logging of nodes, commands and other tests apart."""

import logging

import pytest
import structlog


@pytest.fixture(autouse=True)
def _restore_log_levels():
    """A command sets the levels of the SDK's loggers for the rest of its process."""
    yield
    for name in ("millstream", "millstream.reach", "millstream.offsets"):
        logging.getLogger(name).setLevel(logging.NOTSET)


@pytest.fixture(scope="module")
def quiet_nodes():
    """A ``Cluster`` lowers its logging only if structlog is unconfigured, and any earlier test that
    captured logs has left it configured."""
    before = structlog.get_config()["wrapper_class"]
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.ERROR))
    yield
    structlog.configure(wrapper_class=before)
