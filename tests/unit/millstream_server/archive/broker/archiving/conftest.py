"""Provides brokers that archive to a bucket in memory."""

import pytest

from tests.fakes.archiving_brokers import ArchivingBrokers


@pytest.fixture
async def unstarted(tmp_path):
    brokers = ArchivingBrokers(tmp_path / "cluster")
    yield brokers
    await brokers.stop()


@pytest.fixture
async def brokers(unstarted):
    await unstarted.start()
    return unstarted
