"""The marker that binds a cluster to its archive."""

import asyncio
from random import Random
from types import SimpleNamespace

import pytest
from msgspec.structs import replace
from structlog.testing import capture_logs

from millstream_metadata.image import EMPTY_IMAGE
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.archive.manifests.names import root_of
from millstream_server.archive.marker.binding import ArchiveBinding, marker_key
from millstream_server.archive.store.errors import StoreError, StoreErrorCause
from tests.fakes.memory_store import MemoryBucket, MemoryStore


class Cluster:
    """Metadata in which the first proposed marker wins."""

    def __init__(self):
        self.image = replace(EMPTY_IMAGE, cluster_id="c")
        self.bucket = MemoryBucket()
        self.loses_responses = False

    @property
    def marker(self):
        return marker_key("c", self.image.archive.archive_id)

    def broker(self, seed=0, bucket=None):
        return ArchiveBinding(MemoryStore(bucket or self.bucket), self, Random(seed), 1)

    def in_session(self):
        return True

    async def execute(self, request):
        winner = self.image.archive.archive_id or request.bind_archive.archive_id
        self.image = replace(self.image, archive=replace(self.image.archive, archive_id=winner))
        if self.loses_responses:
            raise ServiceError(Reason.TIMED_OUT, "no response")
        return SimpleNamespace(version=1)

    async def wait_for_version(self, _version):
        return self.image


@pytest.mark.parametrize("loses_responses", [False, True])
async def test_brokers_that_start_together_leave_one_marker(loses_responses):
    cluster = Cluster()
    cluster.loses_responses = loses_responses
    brokers = [cluster.broker(seed) for seed in range(3)]
    await asyncio.gather(*(broker.check() for broker in brokers))
    assert all(broker.usable and broker.allows_local_deletion for broker in brokers)
    assert list(cluster.bucket.objects) == [cluster.marker]


async def test_a_broker_only_reads_from_an_archive_without_the_marker():
    cluster = Cluster()
    await cluster.broker().check()
    stray = cluster.broker(1, MemoryBucket())
    await stray.check()
    assert stray.problem.cause is StoreErrorCause.WRONG_ARCHIVE
    assert (stray.usable, stray.allows_local_deletion) == (False, False)
    assert stray.store.requests == [("get", cluster.marker), ("list", root_of(cluster.image))]


async def test_a_new_cluster_with_the_same_id_keeps_the_old_marker():
    old, new = Cluster(), Cluster()
    await old.broker(1).check()
    await new.broker(2, old.bucket).check()
    assert list(old.bucket.objects) == [old.marker, new.marker]


async def test_an_outage_allows_local_deletion_but_a_missing_marker_does_not():
    cluster = Cluster()
    broker = cluster.broker()
    await broker.check()
    cluster.bucket.objects.clear()
    states = []
    with capture_logs() as logs:
        for broker.store.faults.down in (True, True, False, True):
            with pytest.raises(StoreError):
                await broker.confirm()
            states.append(broker.allows_local_deletion)
    assert states == [True, True, False, False]
    assert [log["event"] for log in logs].count("cannot use the archive") == 3
    broker.store.faults.down = False
    cluster.bucket.objects[cluster.marker] = b""
    await broker.check()
    assert (broker.problem, broker.allows_local_deletion) == (None, True)


@pytest.mark.parametrize("operation", ["put", "get", "list", "delete"])
async def test_a_cluster_is_not_bound_to_an_archive_with_a_missing_permission(operation):
    cluster = Cluster()
    broker = cluster.broker()
    broker.store.fail_next(operation, cause=StoreErrorCause.DENIED)
    await broker.check()
    assert broker.problem.cause is StoreErrorCause.DENIED
    assert not cluster.image.archive.archive_id


async def test_an_archive_that_rejects_writes_is_reported_and_stays_readable():
    cluster = Cluster()
    await cluster.broker().check()
    restarted = cluster.broker(1)
    restarted.store.fail_next("put", cause=StoreErrorCause.FULL)
    await restarted.check()
    assert (restarted.usable, restarted.problem.cause) == (True, StoreErrorCause.FULL)
    await restarted.check()
    assert restarted.problem is None
