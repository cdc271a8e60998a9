"""A transaction coordinator that the test plays."""

import pytest

from millstream_server.cluster.transactions.coordinators import TransactionCoordinators
from tests.fakes.scripted_joins import ScriptedJoins


@pytest.fixture(autouse=True)
def joins(monkeypatch: pytest.MonkeyPatch) -> ScriptedJoins:
    scripted = ScriptedJoins()
    monkeypatch.setattr(TransactionCoordinators, "join", scripted.join)
    return scripted
