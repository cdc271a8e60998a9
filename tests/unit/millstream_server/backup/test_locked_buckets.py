"""A separate backup works in a bucket that rejects the deletion of recent objects."""

from millstream_server.backup.points import published_names
from tests.fakes.backed_up_cluster import ROOT, BackedUpCluster, restored_values
from tests.fakes.memory_store import MemoryStore


async def test_garbage_is_deleted_as_its_locks_expire():
    store, cluster = MemoryStore(), BackedUpCluster()
    bucket = store.bucket

    def lock(operation, key):
        if operation == "put":
            bucket.locked_keys.add(key)

    bucket.observers.append(lock)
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
