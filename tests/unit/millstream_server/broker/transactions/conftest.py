"""A cluster that allows transactions, with a coordinator that the test plays."""

import pytest
from msgspec.structs import replace

from millstream_metadata.metadata_version import TRANSACTIONS_VERSION
from millstream_server.cluster.transactions.coordinators import TransactionCoordinators
from tests.fakes.cluster import FakeMetadata
from tests.fakes.scripted_joins import ScriptedJoins


@pytest.fixture
def metadata() -> FakeMetadata:
    metadata = FakeMetadata()
    metadata.image = replace(metadata.image, metadata_version=TRANSACTIONS_VERSION)
    return metadata


@pytest.fixture(autouse=True)
def joins(monkeypatch: pytest.MonkeyPatch) -> ScriptedJoins:
    scripted = ScriptedJoins()
    monkeypatch.setattr(TransactionCoordinators, "join", scripted.join)
    return scripted
