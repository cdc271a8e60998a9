"""Fixtures for the tests of outdated rows."""

import pytest

from millstream_server.sealing.format_changes import doubtful_groups


@pytest.fixture
def prompt_examinations(monkeypatch):
    """Postpone no examination, which would make all cells irregular."""
    monkeypatch.setattr(doubtful_groups, "_is_broad", lambda _: False)
