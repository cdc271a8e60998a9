"""The objects that the copier uploads, keeps and removes as a log changes."""

from random import Random

import pytest
from msgspec.structs import replace

from millstream.record import CorruptBatchError, parse_header
from millstream.record.batch import ATTRIBUTE_TRANSACTIONAL
from millstream_metadata.image import SHARE_GROUPS_TOPIC
from millstream_server.archive.backup_objects.garbage import delete_all, find_garbage
from millstream_server.archive.backup_objects.manifest import BackupChunk, BackupGap
from millstream_server.archive.manifests.format import ArchivedSegment
from millstream_server.backup.copying.plan import BackupLimits
from millstream_server.backup.integrity.verification import verify
from millstream_server.storage.batches.compacted_batches import BatchCompactor
from tests.fakes.backed_up_log import RETENTION_MS, SMALL, BackedUpLog, inline
from tests.fakes.manifests import FOLDER
from tests.fakes.sealed_files import random_batches, replayed, rows_in

TRANSACTION = {"producer_id": 7, "attributes": ATTRIBUTE_TRANSACTIONAL}


@pytest.fixture
def world():
    return BackedUpLog()


def compact(log, kept):
    compactor = BatchCompactor(lambda _, __, at: at in kept, lambda _: False, log_append_time=False)
    new = [each for batch in log.batches for each in compactor.add(batch, parse_header(batch))]
    log.batches[:] = new + compactor.finish()


async def test_unchanged_log_costs_no_request_even_if_it_was_sealed(world):
    world.append(10)
    await world.copy()
    before = dict(world.store.counters.requests)
    world.log.sealed_ranges = [range(10)]
    await world.copy()
    assert world.store.counters.requests == before


async def test_second_copy_uploads_only_new_records(world):
    world.append(10)
    world.append(5)
    world.log.sealed_ranges = [range(10)]
    await world.copy()
    before = await world.entries()
    world.log.batches.epoch += 1
    world.append(5)
    world.log.sealed_ranges = [range(20)]
    await world.copy()
    assert (await world.entries())[:2] == before
    assert await world.layout() == [
        (ArchivedSegment, 0, 10),
        (BackupChunk, 10, 15),
        (BackupChunk, 15, 20),
    ]


async def test_many_small_copies_leave_few_chunks():
    world = BackedUpLog(BackupLimits())
    for _ in range(150):
        world.append()
        await world.copy()
    assert len(await world.entries()) <= 20
    assert await world.restored() == world.log.committed()


async def test_archived_segments_and_pages_replace_chunks(world):
    for _ in range(9):
        world.append(2)
    await world.copy()
    for start in range(0, 16, 2):
        await world.upload(start, start + 2)
    await world.copy()
    *shared, rest = (await world.manifest()).spans
    assert world.archive.head.pages
    assert shared == list(world.archive.head.spans)
    assert (type(rest), rest.base_offset) == (BackupChunk, 16)
    assert await world.restored() == world.log.committed()


@pytest.mark.parametrize("is_archived", [False, True])
async def test_trimmed_records_stay_for_the_retention_period(world, is_archived):
    world.append(10)
    if is_archived:
        await world.upload(0, 10)
    await world.copy()
    world.log.start = 4
    if is_archived:
        await world.upload(4, 10)
    for world.now_ms, start in ((5, 0), (RETENTION_MS + 4, 0), (RETENTION_MS + 5, 4)):
        await world.copy()
        assert list(await world.restored()) == list(range(start, 10))
    assert await world.layout() == [(ArchivedSegment if is_archived else BackupChunk, 4, 10)]


async def test_records_that_are_trimmed_during_a_copy_become_a_gap(world):
    world.append(10)
    world.log.after_read = lambda: setattr(world.log, "start", 6)
    await world.copy()
    assert await world.layout() == [(BackupGap, 0, 6), (BackupChunk, 6, 10)]
    assert world.backup.log_start_offset == 6


@pytest.mark.parametrize("committed", [False, True])
async def test_later_marker_decides_a_transaction_that_was_open_at_a_cut(world, committed):
    world.append(2, **TRANSACTION)
    await world.copy()
    assert await world.restored() == {}
    world.log.batches.add_marker(7, committed=committed)
    await world.copy()
    assert list(await world.restored()) == ([0, 1] if committed else [])


async def test_transaction_whose_marker_falls_into_a_gap_is_not_restored(world):
    world.append()
    world.append(2, **TRANSACTION)
    await world.copy()
    world.log.batches.add_marker(7, committed=False)
    world.append(1, **TRANSACTION)
    world.log.batches.add_marker(7, committed=True)
    world.log.start = 4
    await world.copy()
    assert list(await world.restored()) == [0, 4]


@pytest.mark.parametrize("is_marker", [False, True])
async def test_record_stays_deleted_if_compaction_removed_its_tombstone_or_marker(world, is_marker):
    world.log.is_compacted = True
    world.append(keys=[b"kept"])
    world.append(keys=[b"deleted"], **(TRANSACTION if is_marker else {}))
    await world.copy()
    if is_marker:
        world.log.batches.add_marker(7, committed=False)
    else:
        world.log.batches.add([None], [b"deleted"])
    compact(world.log, {0})
    await world.copy()
    assert list(await world.restored()) == [0]


async def test_backup_of_a_compacted_log_stays_bounded_and_finally_drops_old_values(world):
    world.log.is_compacted = True
    for offset in range(100):
        world.append(keys=[b"key"])
        await world.copy()
        compact(world.log, {offset})
        assert world.backup.record_bytes < 3_000
    world.now_ms += 24 * 60 * 60 * 1000
    await world.copy()
    assert list(await world.restored()) == [99]


@pytest.mark.parametrize(("topic", "kept"), [(SHARE_GROUPS_TOPIC, [1]), ("state", [0, 1])])
async def test_old_values_of_the_queues_state_leave_after_an_hour(world, monkeypatch, topic, kept):
    monkeypatch.setattr("tests.fakes.backed_up_log.FOLDER", replace(FOLDER, topic=topic))
    world.log.is_compacted = True
    for _ in range(2):
        world.append(keys=[b"key"])
    await world.copy()
    compact(world.log, {1})
    world.now_ms += 60 * 60 * 1000
    await world.copy()
    assert list(await world.restored()) == kept


async def test_old_values_leave_the_backup_when_compaction_is_switched_off(world):
    world.log.is_compacted = True
    world.append(2, keys=[b"key", b"key"])
    await world.copy()
    compact(world.log, {1})
    world.log.is_compacted = False
    await world.copy()
    assert list(await world.restored()) == [1]


async def test_erasure_reaches_sealed_and_aborted_records_of_a_deleted_topic(world):
    for _ in range(2):
        world.append(2)
        world.append(2, **TRANSACTION)
        world.log.batches.add_marker(7, committed=False)
    world.log.sealed_ranges = [range(5)]
    await world.copy()
    world.erase(0, 2, 5, 7)
    await world.copy(has_source=False)
    batches = [batch for entry in await world.entries() for batch in await world.batches_of(entry)]
    assert sum(parse_header(batch).record_count for batch in batches) == 4
    assert list(await world.restored()) == [1, 6]


async def test_erased_records_are_not_copied_from_a_log_or_archive_that_still_has_them(world):
    world.append(3)
    world.log.sealed_ranges = [range(3)]
    await world.upload(0, 3)
    world.erase(1)
    await world.copy()
    assert list(await world.restored()) == [0, 2]


@pytest.mark.parametrize("suffix", [".manifest.json", ".chunk.zst"])
async def test_lost_object_is_copied_again_instead_of_stopping_backups(world, suffix):
    world.append(3)
    await world.copy()
    world.bucket.delete(next(key for key in world.bucket.objects if key.endswith(suffix)))
    world.erase(1)
    await world.copy()
    assert list(await world.restored()) == [0, 2]


async def test_lost_page_of_the_archive_does_not_stop_backups(world):
    for offset in range(4):
        world.append()
        await world.upload(offset, offset + 1)
    world.bucket.delete(FOLDER.key(world.archive.head.pages[0].page.name))
    world.log.start = 1
    await world.copy()
    assert list(await world.restored()) == [1, 2, 3]


async def test_corrupt_batch_fails_the_copy(world):
    world.append(3)
    world.log.batches[0] = world.log.batches[0].replace(b"line", b"lime")
    with pytest.raises(CorruptBatchError):
        await world.copy()


@pytest.mark.parametrize("seed", range(5))
async def test_seeding_from_any_chunk_rebuilds_the_aborted_transactions(world, seed):
    batches = world.log.batches = random_batches(Random(seed))
    await world.copy()
    manifest, expected, tail = await world.manifest(), replayed(batches), []
    for entry in reversed(await world.entries()):
        tail[:0] = await world.batches_of(entry)
        snapshot = await world.loader.snapshot_at(FOLDER, manifest, entry.base_offset)
        for batch in tail:
            snapshot.apply(parse_header(batch))
        assert list(snapshot.aborted) == list(expected.aborted.part(entry.base_offset))
        assert [(number, state.batches, state.open) for number, state in snapshot.producers] == [
            (number, state.batches, state.open) for number, state in expected.producers
        ]
    assert rows_in(tail) == rows_in(batches)


async def change(world, random, erased):
    """Append, decide, seal, archive, trim, erase or truncate."""
    log, batches, pointer = world.log, world.log.batches, world.archive.pointer
    archived = max(log.start, pointer.end_offset if pointer else 0)
    stable = min([batches.end_offset, *(offset for _, offset in log.still_open())])
    ends = [parse_header(batch).next_offset for batch in batches]
    settled = [end for end in ends if archived < end <= stable]
    match random.randrange(16):
        case 0 | 1 | 2:
            world.append(2, **TRANSACTION | {"producer_id": random.choice([7, 8])})
        case 3 | 4 | 5 | 6 if log.still_open():
            batches.add_marker(random.choice(log.still_open())[0], committed=random.random() < 0.5)
        case 7 if settled:
            log.sealed_ranges = [range(random.choice([archived, *settled[:-1]]), settled[-1])]
        case 8 if settled:
            await world.upload(archived, random.choice(settled[:5]))
            log.kept_count = len(batches)
        # A trim that directly follows a truncation would hide it, and the old records would stay.
        case 9 if random.random() < 0.5 and batches.epoch == log.copied_epoch:
            log.start = random.randint(log.start, batches.end_offset)
            log.kept_count = len(batches)
        case 10 if values := log.committed():
            offset = random.choice(list(values))
            world.erase(offset)
            erased.add(values[offset])
        case 11:
            del batches[random.randint(log.kept_count, len(batches)) :]
            batches.end_offset = ends[len(batches) - 1] if batches else 0
            batches.epoch += 1
            log.sealed_ranges = []
        case _:
            world.append(random.randint(1, 4))


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(12))
@pytest.mark.parametrize("always_shares", [True, False])
async def test_backup_matches_a_randomly_changing_log_after_every_collection(
    world, seed, always_shares
):
    random, erased = Random(seed), set()
    world.log.kept_count = 0
    for _ in range(25):
        world.log.copied_epoch = world.log.batches.epoch
        for _ in range(random.randrange(8)):
            await change(world, random, erased)
        world.now_ms += random.randrange(300)
        await world.copy(may_share=always_shares or random.random() < 0.3)
        await delete_all(world.store, await find_garbage(world.loader, FOLDER.root, [world.point]))
        expected = {item for item in world.log.committed().items() if item[1] not in erased}
        restored = set((await world.restored()).items())
        assert {item for item in expected if item[0] >= world.log.start} <= restored
        assert restored <= expected
    assert (await verify(world.loader, FOLDER.root, world.point, inline)).problems == []


@pytest.mark.parametrize("seed", range(8))
async def test_copy_in_steps_matches_a_log_that_changes_between_the_steps(seed):
    world, random, erased = BackedUpLog(replace(SMALL, chunk_bytes=200)), Random(seed), set()
    partial_count = 0
    for _ in range(25):
        for _ in range(random.randrange(12)):
            world.log.kept_count = len(world.log.batches)
            world.log.copied_epoch = world.log.batches.epoch
            await change(world, random, erased)
        await world.copy(step_bytes=1)
        partial_count += world.backup.is_partial
    await world.copy()
    expected = {item for item in world.log.committed().items() if item[1] not in erased}
    restored = set((await world.restored()).items())
    assert {item for item in expected if item[0] >= world.log.start} <= restored <= expected
    assert partial_count


async def test_long_history_costs_few_requests_per_copy(world):
    for _ in range(300):
        world.append(60)
    await world.copy()
    assert len((await world.manifest()).pages) > 15
    before = sum(world.store.counters.requests.values())
    world.append()
    world.erase(700)
    await world.copy()
    assert sum(world.store.counters.requests.values()) - before <= 12


async def test_a_copy_costs_two_requests_until_the_archive_would_have_its_records(monkeypatch):
    world = BackedUpLog(BackupLimits())
    monkeypatch.setattr(BackedUpLog, "loader", world.loader)  # A broker keeps its loader.
    for _ in range(11):
        world.append()
        await world.copy()
    requests = world.store.counters.requests
    assert (requests["put"], sum(requests.values())) == (22, 22)
