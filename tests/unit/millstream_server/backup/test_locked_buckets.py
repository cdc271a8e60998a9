"""A separate backup works in a bucket that rejects the deletion of recent objects."""

import asyncio
from collections import deque

import pytest

from millstream_server.archive.backup_objects.points import published_names
from millstream_server.backup.rounds import round as rounds
from tests.fakes.backed_up_cluster import ROOT, BackedUpCluster, restored_values
from tests.fakes.memory_store import MemoryStore

LOCKED_RUNS = 3


def lock_new_objects(bucket):
    def lock(operation, key):
        if operation == "put":
            bucket.locked_keys.add(key)

    bucket.observers.append(lock)


class RollingLocks:
    """Locks each object until ``LOCKED_RUNS`` further runs have finished."""

    def __init__(self, cluster):
        self.store = MemoryStore()
        self.bucket = self.store.bucket
        self._cluster = cluster
        self._keys_after_runs = deque()
        lock_new_objects(self.bucket)

    async def back_up(self):
        if len(self._keys_after_runs) > LOCKED_RUNS:
            self.bucket.locked_keys -= self._keys_after_runs.popleft()
        outcome = await self._cluster.append("line").back_up(self.store)
        self._keys_after_runs.append(set(self.bucket.objects))
        return outcome

    def keys_with(self, text):
        return {key for key in self.bucket.objects if text in key}


@pytest.fixture(params=["small runs", "runs with checkpoints"])
def run_size(request, monkeypatch):
    if request.param == "runs with checkpoints":
        monkeypatch.setattr(rounds, "_BACKLOG_BYTES", 1)


async def test_garbage_is_deleted_as_its_locks_expire():
    store, cluster = MemoryStore(), BackedUpCluster()
    bucket = store.bucket
    lock_new_objects(bucket)
    await cluster.append("first").back_up(store)
    first_keys = set(bucket.objects)
    for _ in range(3):
        await cluster.append("later").back_up(store)
    assert len(await published_names(store, ROOT)) == 4

    bucket.locked_keys -= first_keys
    await cluster.append("last").back_up(store)
    assert len(await published_names(store, ROOT)) == 4
    assert not any(key.endswith((".json", ".ticket")) for key in first_keys & bucket.objects.keys())
    assert restored_values(bucket) == cluster.values


async def test_a_locked_checkpoint_does_not_keep_older_garbage(monkeypatch):
    monkeypatch.setattr(rounds, "_BACKLOG_BYTES", 1)
    locks = RollingLocks(BackedUpCluster())
    await locks.back_up()
    first_manifests = locks.keys_with(".manifest.json")
    for _ in range(LOCKED_RUNS + 1):
        await locks.back_up()
    assert first_manifests.isdisjoint(locks.bucket.objects)


async def test_an_erasure_is_recorded_once_the_objects_from_before_it_are_gone(run_size):
    cluster = BackedUpCluster()
    locks = RollingLocks(cluster)
    for _ in range(2):
        await locks.back_up()
    earlier_manifests = locks.keys_with(".manifest.json")
    cluster.erasure_ids = (b"id",)
    for _ in range(LOCKED_RUNS):
        assert (await locks.back_up()).has_erased_records
    assert cluster.applied_erasure == 0

    await locks.back_up()
    for _ in range(2 * LOCKED_RUNS):
        assert not (await locks.back_up()).has_erased_records
        assert earlier_manifests.isdisjoint(locks.bucket.objects)
    assert cluster.applied_erasure == 1
    assert restored_values(locks.bucket) == cluster.values
    assert locks.keys_with("/erasures/") == {f"{ROOT}/erasures/1-6964.sequence-3"}


async def test_an_erasure_is_not_recorded_while_the_chunk_of_a_killed_run_is_locked():
    cluster = BackedUpCluster()
    locks = RollingLocks(cluster)
    await locks.back_up()
    hold = locks.store.hold("put", ".manifest.json")
    killed = asyncio.create_task(cluster.append("secret").back_up(locks.store))
    await hold.reached.wait()
    killed.cancel()
    [chunk_key] = [key for key in locks.keys_with(".zst") if "/000000000002-" in key]
    cluster.erasure_ids = (b"id",)
    for _ in range(2):
        locks.bucket.locked_keys = {chunk_key}
        assert (await cluster.back_up(locks.store)).has_erased_records
    locks.bucket.locked_keys.clear()
    assert not (await cluster.back_up(locks.store)).has_erased_records


async def test_the_locked_garbage_of_runs_that_began_after_an_erasure_does_not_count():
    cluster = BackedUpCluster()
    locks = RollingLocks(cluster)
    await locks.back_up()
    cluster.erasure_ids = (b"id",)
    assert (await locks.back_up()).has_erased_records
    locks.bucket.locked_keys.clear()
    garbage_key = f"{ROOT}/data/{cluster.topic_id.hex()}/partition=0/{3:012d}-0-ff.backup.chunk.zst"
    hold = locks.store.hold("put", "/points/")
    third_run = asyncio.create_task(locks.back_up())
    await hold.reached.wait()
    locks.bucket.put(garbage_key, b"a chunk that this run has merged at once")
    hold.release()
    assert not (await third_run).has_erased_records
    assert garbage_key in locks.bucket.objects


async def test_an_erasure_is_not_recorded_while_a_locked_point_cannot_be_read():
    cluster = BackedUpCluster()
    locks = RollingLocks(cluster)
    for _ in range(2):
        await locks.back_up()
    oldest_name, _ = await published_names(locks.store, ROOT)
    for key in locks.keys_with(oldest_name):  # The published point, and its original.
        locks.bucket.put(key, b"corrupt")
    cluster.erasure_ids = (b"id",)
    assert (await locks.back_up()).has_erased_records
    assert cluster.applied_erasure == 0
