"""Fixtures for the tests of outdated rows."""

import pytest

from millstream_server.sealing.format_changes import suspects


@pytest.fixture
def prompt_examinations(monkeypatch):
    """Postpone no examination, which would make all cells irregular."""
    monkeypatch.setattr(suspects, "_is_broad", lambda _: False)
