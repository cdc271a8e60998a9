"""Keeps the logging of commands and other tests apart."""

import logging

import pytest


@pytest.fixture(autouse=True)
def _restore_log_levels():
    """A command sets the levels of the SDK's loggers for the rest of its process."""
    yield
    for name in ("millstream", "millstream.reach", "millstream.offsets"):
        logging.getLogger(name).setLevel(logging.NOTSET)
