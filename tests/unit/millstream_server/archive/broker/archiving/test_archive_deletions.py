"""Retention, trims and deleted topics remove objects, and nothing else does."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from millstream_server.archive.broker.archiving.garbage_collector import ArchiveGarbageCollector
from tests.fakes.archiving_brokers import NEVER_MS, TOPIC
from tests.fakes.manual_clock import ManualClock
from tests.waiting import until

pytestmark = pytest.mark.slow


def topic_keys(brokers) -> list[str]:
    return [key for key in brokers.keys(brokers.folder.root) if "/presence/" not in key]


def make_outdated_copy(brokers) -> None:
    """Leave the bucket without the marker and the newest head."""
    brokers.bucket.delete(brokers.store.marker_key)
    brokers.bucket.delete(brokers.folder.key(brokers.pointer.head))


def delete_topic(brokers) -> None:
    metadata = brokers.metadata
    metadata.delete_topic(TOPIC)
    archive = metadata.image.archive.without_topic(brokers.key[0], TOPIC, 1)
    metadata.change(replace(metadata.image, archive=archive))


async def test_trimmed_rows_vanish_from_the_archive(brokers):
    await brokers.archive(3)
    await brokers.evict()
    for offset in (13, 17, 20, 30):
        await brokers.trim(offset)
        await brokers.until_published(offset)
    await brokers.write()
    await brokers.until_published(30)
    await brokers.until_collected()
    await until(lambda: not brokers.status.stores_deleted_records)


async def test_uploads_continue_at_a_start_offset_beyond_the_archive(brokers):
    await brokers.archive()
    brokers.store.faults.down = True
    await brokers.write()
    await brokers.trim(15)
    brokers.store.faults.down = False
    await brokers.until_published(15)


@pytest.mark.parametrize("is_local", [True, False])
async def test_retention_by_size_counts_each_record_once(brokers, is_local):
    await brokers.archive(3)
    if not is_local:
        await brokers.evict()
    await brokers.configure(retention_bytes=brokers.pointer.size_bytes // 2)
    await brokers.until_published(10)
    await brokers.inspections()
    assert brokers.log.start_offset == 10


async def test_retention_by_time_deletes_whole_pages_despite_failures(brokers):
    await brokers.configure(segment_ms=1)
    await brokers.archive(5)
    await brokers.evict()
    brokers.store.fail_next("delete", ".parquet")
    brokers.store.fail_next("delete", ".page.json", applied=True)
    await brokers.configure(retention_ms=1)
    await brokers.until_published(50)
    await brokers.until_collected()
    assert brokers.log.start_offset == 50


async def test_switching_tiering_off_keeps_the_local_records(brokers):
    await brokers.archive()
    await brokers.evict()
    await brokers.configure(local_retention_ms=-2)
    await brokers.archive()
    await brokers.configure(remote_storage_enable="false")
    await until(lambda: not brokers.segments())
    await brokers.until_collected()
    assert brokers.log.start_offset == 10
    await brokers.configure(remote_storage_enable="true")
    await brokers.until_published(10)


async def test_first_uploads_that_were_never_committed_are_deleted(brokers):
    epoch = brokers.leader.replica(TOPIC).state.leader_epoch
    upload = brokers.folder.key(f"000000000001-{epoch}-ab.parquet")
    brokers.bucket.put(upload, b"rows")
    await brokers.inspections()
    assert upload in brokers.bucket.objects
    await brokers.elect(1)
    await until(lambda: upload not in brokers.bucket.objects)
    assert brokers.pointer is None


async def test_nothing_is_deleted_during_the_grace_period(unstarted):
    brokers = unstarted
    await brokers.start(delete_delay_ms=NEVER_MS)
    await brokers.archive(2)
    segments = brokers.segments()
    await brokers.trim(15)
    await brokers.until_published(15)
    await brokers.inspections()
    assert brokers.status.stores_deleted_records
    delete_topic(brokers)
    await until(lambda: not brokers.head())
    assert brokers.rows(segments) == brokers.lines


async def test_garbage_waits_for_the_next_grace_period_unless_it_has_deleted_records():
    clock = ManualClock()
    context = SimpleNamespace(
        clock=clock,
        config=SimpleNamespace(delete_delay_ms=1000),
        interval_ms=1,
        presences=SimpleNamespace(copies=SimpleNamespace(allow_deletion=lambda: True)),
    )
    manifest = SimpleNamespace(
        context=context,
        pointer=None,
        leader_epoch=1,
        uncollected=[1],
        collected=set(),
        needs_sweep=False,
        stores_deleted_records=False,
        head=AsyncMock(return_value=None),
    )
    collector = ArchiveGarbageCollector(manifest)

    def is_due_after(elapsed_ms: int) -> bool:
        clock.advance(elapsed_ms)
        return collector.is_due(clock.monotonic_ms())

    assert not is_due_after(0)
    manifest.uncollected = [1, 2]
    assert not is_due_after(100)
    assert is_due_after(900)
    await collector.run()
    manifest.uncollected = [2]
    assert not is_due_after(250)
    manifest.stores_deleted_records = True
    assert is_due_after(0)
    manifest.stores_deleted_records = False
    assert is_due_after(750)


async def test_a_deleted_topic_keeps_its_tombstone_until_all_objects_are_gone(brokers):
    await brokers.archive()
    brokers.store.fail_next("delete", ".parquet")
    delete_topic(brokers)
    await until(lambda: not brokers.metadata.image.archive.deleted_topics)
    assert not topic_keys(brokers)


async def test_a_deleted_topic_stays_if_a_copy_of_the_cluster_uses_it(brokers):
    await brokers.archive()
    brokers.bucket.put(brokers.folder.published_key("000000000002-1-ab.head.json"), b"{}")
    before = topic_keys(brokers)
    delete_topic(brokers)
    await until(lambda: not brokers.metadata.image.archive.deleted_topics)
    assert topic_keys(brokers) == before


async def test_a_sweep_deletes_only_uploads_that_cannot_be_committed(brokers):
    kept = ["notes.txt", "old/000000000001-1-ab.parquet", "000000000002-1-ab.parquet"]
    for name in (*kept, "000000000001-1-ab.parquet", "000000000002-0-ab.parquet"):
        brokers.bucket.put(brokers.folder.key(name), b"")
    await brokers.archive()
    await until(lambda: len(brokers.garbage()) <= len(kept))
    assert brokers.garbage() == set(map(brokers.folder.key, kept))


async def test_an_archive_without_the_marker_is_not_changed(brokers):
    await brokers.archive()
    make_outdated_copy(brokers)
    await until(lambda: "marker" in brokers.status.error)
    before = dict(brokers.bucket.objects)
    await brokers.write()
    await brokers.trim(10)
    await brokers.inspections()
    assert brokers.bucket.objects == before


async def test_the_marker_is_confirmed_before_an_eviction(unstarted):
    brokers = unstarted
    await brokers.start(check_interval_ms=NEVER_MS, delete_delay_ms=NEVER_MS)
    await brokers.archive()
    make_outdated_copy(brokers)
    await brokers.configure(local_retention_ms=1)
    await until(lambda: "marker" in brokers.status.error)
    await brokers.inspections()
    assert brokers.log.local_start_offset == 0


async def test_an_eviction_waits_for_an_archive_that_does_not_respond(unstarted):
    brokers = unstarted
    await brokers.start(check_interval_ms=NEVER_MS, delete_delay_ms=NEVER_MS)
    await brokers.archive()
    hold = brokers.store.hold("get", ".parquet")
    await brokers.configure(local_retention_ms=1)
    await hold.reached.wait()
    await brokers.inspections()
    assert brokers.log.local_start_offset == 0
    hold.release()
    await until(lambda: brokers.log.local_start_offset)
    assert brokers.log.local_start_offset == 10


async def test_a_head_that_a_short_lived_copy_removed_is_published_again(unstarted):
    brokers = unstarted
    await brokers.start(delete_delay_ms=1_000)
    await brokers.archive()
    brokers.bucket.delete(*brokers.keys(brokers.folder.published_path))
    # This presence suspends sweeps, which would also publish the head.
    brokers.bucket.put(f"{brokers.folder.root}/presence/1-ab.json", b'{"grace_ms": 1000000}')
    await brokers.until_published()
