"""A witness shows whether a bucket still has the objects that an erasure has replaced."""

from types import SimpleNamespace

import pytest

from millstream_metadata.backup_state import BackupState
from millstream_protocol.v1.backup_metadata_pb2 import Erasure
from millstream_server.archive.store.errors import MissingObjectError, StoreError, StoreErrorCause
from millstream_server.archive.store.interface import ObjectHistory
from millstream_server.archive.store.old_versions import old_versions_remain, witness_key
from millstream_server.erasure.broker.version_checks import VersionChecks
from tests.fakes.memory_store import MemoryBucket, MemoryStore


class VersionedStore(MemoryStore):
    supports_versions = True

    def __init__(self):
        super().__init__(MemoryBucket())
        self.is_versioning = True
        self.versions = {}
        self.error = None
        self.listed = None
        self.known = []

    async def has_old_versions(self, folders, until_ms):
        if self.known:
            return any(history.was_replaced_by(until_ms) for history in self.known)
        return None if self.listed is None else not self.listed.isdisjoint(folders)

    async def histories(self, folders, is_wanted):
        return list(filter(is_wanted, self.known))

    async def _version(self, key):
        if not self.is_versioning:
            return ""
        self.versions[key] = await self.get(key)
        return "v1"

    async def _read_version(self, key, version):
        if self.error:
            raise self.error
        if key not in self.versions:
            raise MissingObjectError
        return self.versions[key]


async def test_old_versions_remain_until_they_are_deleted_even_if_versioning_stops():
    store = VersionedStore()
    assert await old_versions_remain(store, "witness")
    store.is_versioning = False
    assert await old_versions_remain(store, "witness")
    store.versions.clear()
    store.is_versioning = True
    assert not await old_versions_remain(store, "witness")


@pytest.mark.parametrize(("is_versioning", "had_objects"), [(False, True), (True, False)])
async def test_an_erasure_that_left_no_versions_stays_complete(is_versioning, had_objects):
    store = VersionedStore()
    store.is_versioning = is_versioning
    assert not await old_versions_remain(store, "witness", had_objects=had_objects)
    store.is_versioning = True
    assert not await old_versions_remain(store, "witness")


async def test_a_version_that_cannot_be_read_does_not_count_as_deleted():
    store = VersionedStore()
    store.error = StoreError(StoreErrorCause.DENIED, "access is denied")
    assert await old_versions_remain(store, "witness")
    store.error = StoreError(StoreErrorCause.UNREACHABLE, "no response")
    with pytest.raises(StoreError):
        await old_versions_remain(store, "witness")


@pytest.mark.parametrize("is_versioning", [False, True])
async def test_a_witness_that_is_locked_against_overwriting_is_completed_later(is_versioning):
    store = VersionedStore()
    store.is_versioning = is_versioning

    def lock_on_write(_operation, key):
        if key in store.bucket.locked_keys:
            raise StoreError(StoreErrorCause.LOCKED, "the object is locked")
        store.bucket.locked_keys.add(key)

    store.bucket.observers.append(lock_on_write)
    for _ in range(2):
        assert await old_versions_remain(store, "witness") == is_versioning
    store.bucket.locked_keys.clear()
    assert await old_versions_remain(store, "witness") == is_versioning
    store.versions.clear()
    assert not await old_versions_remain(store, "witness")


async def test_a_store_without_versions_gets_no_witness():
    bucket = MemoryBucket()
    assert not await old_versions_remain(MemoryStore(bucket), "witness")
    assert not bucket.objects


async def test_a_listing_of_versions_overrules_the_witness():
    store, key = VersionedStore(), witness_key("cluster/archive", 1, b"id")
    store.listed = set()
    assert not await old_versions_remain(store, key)
    store.versions.clear()
    store.listed = {"cluster/archive/data", "cluster/archive/data/0a"}
    assert await old_versions_remain(store, key)
    assert await old_versions_remain(store, key, topic_ids=[b"\x0a"])
    assert not await old_versions_remain(store, key, topic_ids=[b"\x0b"])


WITNESS = witness_key("cluster/archive", 1, b"id")
ERASED = "cluster/archive/data/0a/partition=0/1-0-a.parquet"
REWRITTEN = ObjectHistory("cluster/archive/data/0a/partition=0/2-0-b.parquet", is_current=True)
LATER_MS = 2**50


@pytest.fixture
async def checked():
    """A bucket in which the first check has found a deleted object."""
    store = VersionedStore()
    manifest = ObjectHistory(ERASED.replace(".parquet", ".head.json"), False, 0)
    store.known = [ObjectHistory(ERASED, False, 0), manifest, REWRITTEN]
    assert await old_versions_remain(store, WITNESS)
    return store


async def test_the_stored_names_of_deleted_objects_keep_their_key_and_their_format(checked):
    assert await checked.get("cluster/archive/erasures/1-6964.deleted") == b"1-0-a.parquet\n"


async def test_an_object_whose_delete_marker_was_removed_counts_until_no_version_is_left(checked):
    checked.known = [ObjectHistory(ERASED, True), REWRITTEN]
    assert await old_versions_remain(checked, WITNESS)
    checked.known = [ObjectHistory(ERASED, False, LATER_MS), REWRITTEN]
    assert await old_versions_remain(checked, WITNESS)
    checked.known = [ObjectHistory(REWRITTEN.key, False, LATER_MS)]
    assert not await old_versions_remain(checked, WITNESS)


@pytest.mark.parametrize("is_in_use", [False, True])
async def test_an_object_that_is_current_again_counts_unless_it_is_in_use(checked, is_in_use):
    async def delete_revived(keys):
        assert keys == [ERASED]
        return [] if is_in_use else keys

    checked.known = [ObjectHistory(ERASED, True), REWRITTEN]
    assert await old_versions_remain(checked, WITNESS, delete_revived=delete_revived) != is_in_use


async def test_an_erasure_is_incomplete_while_a_current_object_cannot_be_deleted_again(checked):
    async def confirm():
        raise StoreError(StoreErrorCause.DENIED, "access is denied")

    checked.known = [ObjectHistory(ERASED, True)]
    checks = await check_first_erasure(SimpleNamespace(store=checked, confirm=confirm), b"id")
    assert checks.verdicts[1]
    assert ERASED in checks.deletion_problem


async def verdict_on_first_erasure(store, erasure_id):
    return (await check_first_erasure(SimpleNamespace(store=store), erasure_id)).verdicts[1]


async def check_first_erasure(archive, erasure_id):
    erasure = Erasure(erasure_id=erasure_id, are_replicas_clean=True, is_backup_clean=True)
    image = SimpleNamespace(
        cluster_id="cluster",
        archive=SimpleNamespace(archive_id="archive"),
        backups=BackupState(erasures={1: erasure}),
    )
    broker = SimpleNamespace(
        cluster=SimpleNamespace(image=image),
        clock=SimpleNamespace(monotonic_ms=lambda: 0),
    )
    checks = VersionChecks(broker, SimpleNamespace(archive=archive))
    await checks.refresh(wait_s=60)
    return checks


async def test_an_erasure_whose_number_a_rollback_has_repeated_gets_its_own_witness():
    store = VersionedStore()
    assert await verdict_on_first_erasure(store, b"before the rollback")
    store.versions.clear()
    assert not await verdict_on_first_erasure(store, b"before the rollback")
    assert await verdict_on_first_erasure(store, b"after the rollback")


async def test_the_stored_witness_keeps_its_key_and_its_format():
    golden_key, golden_content = "cluster/archive/erasures/7-0a0b", b"version=v1"
    writer, reader = VersionedStore(), VersionedStore()
    await old_versions_remain(writer, witness_key("cluster/archive", 7, b"\x0a\x0b"))
    assert await writer.get(golden_key) == golden_content
    await reader.put(golden_key, golden_content)
    assert not await old_versions_remain(reader, golden_key)
    reader.versions[golden_key] = b"the first version"
    assert await old_versions_remain(reader, golden_key)
