"""The cluster of the tests of standing queries."""

import pytest

from millstream_server.search.standing import service
from millstream_server.search.standing.reading import calls
from tests.fakes.standing_cluster import StandingCluster


@pytest.fixture
async def leaders(monkeypatch):
    monkeypatch.setattr(calls, "_NOTIFY_S", 0)
    monkeypatch.setattr(service, "_PATIENCE_MS", 1)
    cluster = StandingCluster()
    yield cluster
    await cluster.queries.close()
