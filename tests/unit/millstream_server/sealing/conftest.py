"""Fixtures for the tests of sealed files."""

import pytest

from millstream_server.sealing.index import reader, writer


@pytest.fixture
def golden_unicode(monkeypatch):
    """Pretend to have the golden files' version of Unicode, so that their indexes are current."""
    for module in (reader, writer):
        monkeypatch.setattr(module, "unidata_version", "14.0.0")
