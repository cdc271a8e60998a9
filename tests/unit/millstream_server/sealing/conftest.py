"""Fixtures for the tests of sealed files."""

import pytest

from millstream_server.sealing.index import reader, writer
from millstream_server.sealing.parquet import derived


@pytest.fixture
def golden_unicode(monkeypatch):
    """Pretend to have the golden files' version of Unicode, so that their indexes are current."""
    for module in (reader, writer):
        monkeypatch.setattr(module, "unidata_version", "14.0.0")


@pytest.fixture
def first_parser(monkeypatch):
    """Pretend to have parser version 1, so that the columns of its golden files are used."""
    monkeypatch.setattr(derived, "PARSER_VERSION", 1)
