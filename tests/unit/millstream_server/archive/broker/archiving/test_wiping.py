"""A pass of an erasure leaves the records neither in a broker's folder nor in the archive."""

import io
import json
import shutil
from contextlib import suppress

import pyarrow.parquet as pq
import pytest

from millstream.record import iterate_frames
from millstream_protocol.errors import ServiceError
from millstream_server.archive.broker.archiving.revived_objects import delete_revived
from millstream_server.erasure.broker.replica_wiper import ReplicaWiper
from millstream_server.storage.model.erased_offsets import ErasedOffsets
from millstream_server.storage.sealed.jobs import EraseJob
from tests.fakes.archiving_brokers import NEVER_MS, TOPIC
from tests.fakes.broker_node import batch_of, produce_request
from tests.fakes.sealed_files import rows_in
from tests.fakes.sealing_worker import UnreliableWorker
from tests.waiting import until


def wiper_of(node) -> ReplicaWiper:
    return ReplicaWiper(node.app.replicas, node.app.sealing.rewriter, node.app._upkeep_thread, ())


async def wipe(node, topic, *offsets, leader_epoch=1) -> tuple[bool, bool]:
    wiper, replica = wiper_of(node), node.replica(topic)
    erased = ErasedOffsets.of_records((offset, leader_epoch) for offset in offsets)
    found = await wiper.wipe_replica(replica, erased), await wiper.wipe_archive(replica, erased)
    await wiper.finish({replica.log.key.topic_id})
    return found


def places(brokers, text: str, folder: str = "") -> list[str]:
    def has_text(name: str, data: bytes) -> bool:
        if ".parquet" in name:
            return text in str(pq.ParquetFile(io.BytesIO(data)).read(use_threads=False).to_pylist())
        return text.encode() in data

    contents = dict(brokers.bucket.objects)
    for path in (brokers.path / folder).rglob("*"):
        with suppress(FileNotFoundError, IsADirectoryError):
            contents[str(path)] = path.read_bytes()
    return [name for name, data in contents.items() if has_text(name, data)]


async def produce(node, *values: bytes) -> None:
    call = node.stub.Produce()
    await call.write(produce_request(node.replica("plain").log.key.topic_id, batch_of(*values)))
    assert not (await call.read()).results[0].error
    call.cancel()


def records(node) -> dict[int, bytes]:
    log = node.replica("plain").log
    starts = [max(log.start_offset, segment.base_offset) for segment in log.segments.all]
    data = b"".join(log.read(start, 1 << 20, log.end_offset) for start in starts)
    rows = rows_in(data[start:end] for _, start, end in iterate_frames(data))
    return {row["offset"]: row["value"] for row in rows}


@pytest.fixture
async def node(brokers):
    await brokers.leader.lead("plain")
    await produce(brokers.leader, b"a", b"hunter2", b"c")
    return brokers.leader


async def test_a_record_leaves_the_active_segment_and_the_log_continues(brokers, node):
    assert places(brokers, "hunter2")
    assert await wipe(node, "plain", 1) == (True, False)
    assert not places(brokers, "hunter2")
    await produce(node, b"d")
    await node.stop()
    node = await brokers.start()
    await until(lambda: len(node.app.replicas.by_key) == 2)
    assert records(node) == {0: b"a", 2: b"c", 3: b"d"}
    assert await wipe(node, "plain", 1) == (False, False)


async def test_a_pass_removes_leftovers_and_keeps_damaged_folders(brokers, node):
    log = node.replica("plain").log
    damaged, other = f"{log.path}.0.damaged", f"{brokers.log.path}.0.damaged"
    brokers.disk.make_directory(other)
    for folder in (damaged, f"{log.path}.0.deleted", f"{node.app.path}/archive-cache"):
        shutil.copytree(log.path, folder)
    shutil.copy(log.segments.active.store.path, f"{log.path}/sealing-0123.log.tmp")
    assert await wiper_of(node).set_aside_folders({log.key.topic_id}) == [damaged]
    await wipe(node, "plain", 1)
    assert [path.rpartition("/")[0] for path in places(brokers, "hunter2")] == [damaged]


async def test_a_pass_whose_worker_dies_fails_and_can_be_retried(brokers, node):
    wiper, worker = wiper_of(node), UnreliableWorker(node)
    worker.dies = lambda job: isinstance(job, EraseJob)
    arguments = node.replica("plain"), ErasedOffsets.of_records([(1, 1)])
    with pytest.raises(ServiceError, match="worker exited"):
        await wiper.wipe_replica(*arguments)
    worker.dies = lambda job: False
    assert await wiper.wipe_replica(*arguments)
    assert not places(brokers, "hunter2")


async def test_erased_and_trimmed_records_leave_the_archive_without_a_grace_period(unstarted):
    brokers = unstarted
    node = await brokers.start(delete_delay_ms=NEVER_MS)
    await brokers.archive(4)
    await until(lambda: len(brokers.segments()) == 1)
    await brokers.archive()
    await brokers.trim(2)
    assert await wipe(node, TOPIC, 15, *range(40, 50)) == (True, True)
    assert brokers.rows() == brokers.lines[2:15] + brokers.lines[16:40]
    assert [places(brokers, brokers.lines[offset]) for offset in (1, 15, 45)] == [[]] * 3
    await brokers.elect(1)
    assert await wipe(node, TOPIC, 15, *range(40, 50)) == (False, False)


async def test_evicted_records_are_erased_from_the_pages_of_a_manifest(brokers):
    await brokers.evict()
    for _ in range(5):
        await brokers.archive()
        await until(lambda: brokers.log.local_start_offset == len(brokers.lines))
    assert brokers.head()["pages"]
    assert await wipe(brokers.leader, TOPIC, *range(0, 50, 2)) == (False, True)
    assert brokers.rows() == brokers.lines[1::2]
    await brokers.until_collected()


async def test_an_erasure_waits_for_a_conflict_and_then_rewrites_set_aside_segments(brokers):
    await brokers.archive()
    node = await brokers.start(2)
    await brokers.elect(2)
    with pytest.raises(ServiceError, match="resume-archiving"):
        await wipe(node, TOPIC, 0)
    await brokers.feature.archiver.resume(brokers.key)
    assert await wipe(node, TOPIC, 0) == (False, True)
    assert not places(brokers, brokers.lines[0], "node-2")
    [page] = (data for key, data in brokers.bucket.objects.items() if "set-aside" in key)
    assert brokers.rows(json.loads(page)["segments"]) == brokers.lines[1:]
    key = brokers.folder.published_key("lost.names.set-aside.json")
    await brokers.store.put(key, b"[]")
    [unreachable] = await brokers.context.archiving.set_aside_lists(brokers.key)
    assert unreachable.endswith(key)


async def test_records_that_are_named_only_for_set_aside_segments_leave_them(brokers):
    await brokers.archive()
    node = await brokers.start(2)
    await brokers.elect(2)
    await brokers.feature.archiver.resume(brokers.key)
    only_set_aside = ErasedOffsets.of_records([(0, 1)])
    assert await wiper_of(node).wipe_archive(node.replica(TOPIC), ErasedOffsets(), only_set_aside)
    assert not places(brokers, brokers.lines[0], "node-2")
    assert places(brokers, brokers.lines[1], "node-2")


async def test_the_objects_of_a_deleted_set_aside_list_are_reported_and_erased(unstarted):
    brokers = unstarted
    await brokers.start(delete_delay_ms=NEVER_MS)
    await brokers.archive()
    node = await brokers.start(2, delete_delay_ms=NEVER_MS)
    await brokers.elect(2)
    archiving = brokers.context.archiving
    await brokers.feature.archiver.resume(brokers.key)
    assert await archiving.abandoned_objects(brokers.key) == []
    await brokers.store.delete([key for key in brokers.bucket.objects if "set-aside" in key])
    [url] = await archiving.abandoned_objects(brokers.key)
    assert url.endswith(".parquet")
    await wipe(node, TOPIC)
    assert not places(brokers, brokers.lines[0], "node-2")


async def test_only_the_unused_objects_are_deleted_again_after_their_markers_are_removed(unstarted):
    brokers = unstarted
    node = await brokers.start(delete_delay_ms=NEVER_MS)
    await brokers.archive()
    before = dict(brokers.bucket.objects)
    await wipe(node, TOPIC, 0)
    brokers.bucket.objects.update({key: before[key] for key in before if ".json" not in key})
    assert places(brokers, brokers.lines[0])
    keys = [key for key in brokers.keys(brokers.folder.path) if ".json" not in key]
    assert await delete_revived(brokers.feature.archiver_context, keys)
    assert not places(brokers, brokers.lines[0])
    assert brokers.rows() == brokers.lines[1:]


async def test_set_aside_segments_that_were_put_back_are_not_deleted_again(brokers):
    await brokers.archive()
    await brokers.start(2)
    await brokers.elect(2)
    await brokers.feature.archiver.resume(brokers.key)
    keys = [key for key in brokers.keys(brokers.folder.path) if key.endswith(".parquet")]
    assert keys
    assert await delete_revived(brokers.feature.archiver_context, keys) == []
