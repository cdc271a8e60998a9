"""A replica that lacks sealed records copies the leader's files.

Only the tests seal segments, so a follower's sealed segments must be copies.
"""

import asyncio
from contextlib import closing
from functools import partial
from pathlib import Path
from random import Random

import pyarrow.parquet as pq
import pytest
from msgspec.structs import replace

from millstream_metadata.image import Reassignment
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.broker_erasure_service_pb2 import CompareLogRequest
from millstream_server.broker.replicas.writer_jobs import run_on_writer
from millstream_server.broker.replication import followed_partition
from millstream_server.erasure.broker.passes import compare_log
from millstream_server.erasure.broker.replica_wiper import ReplicaWiper
from millstream_server.erasure.passes import is_reconciled
from millstream_server.runtime.system.production import ThreadExecutor
from millstream_server.sealing.broker.copies import catch_up, downloads
from millstream_server.storage.model.erased_offsets import ErasedOffsets, ErasedRun
from millstream_server.storage.sealed.jobs import VerifyJob
from tests.fakes.broker_node import batch_of, produce_request, with_config
from tests.fakes.compacting import rows_of
from tests.fakes.scripted_follower import ScriptedFollower, records_in
from tests.fakes.scripted_leader import ScriptedLeader, stored_frame
from tests.fakes.sealed_logs import UNMERGED
from tests.fakes.sealing import AT_ONCE, seal
from tests.fakes.transactional_logs import committed_rows, marker, transactional
from tests.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("manual_sealing")]

SEGMENT_RECORDS = 10
ERASED = ErasedOffsets([ErasedRun(3, 4, leader_epoch=1)])


class HeldVerification:
    """Holds a broker's copies between their download and their append."""

    def __init__(self, node, *, skipped=0):
        self._skipped = skipped
        self._real = node.app.sealing.fills
        node.app.sealing.fills = self
        self.held = 0
        self.released = asyncio.Event()

    async def run(self, job):
        if isinstance(job, VerifyJob) and self._skipped:
            self._skipped -= 1
        elif isinstance(job, VerifyJob):
            self.held += 1
            await self.released.wait()
        return await self._real.run(job)

    async def close(self):
        await self._real.close()


@pytest.fixture(autouse=True)
def short_waits(monkeypatch):
    monkeypatch.setattr(followed_partition, "_FAILURE_RETRY_S", 0.01)
    monkeypatch.setattr(downloads, "_WAIT_S_MAX", 0.01)


@pytest.fixture
async def source(start_broker):
    """Node 1 leads "logs" alone. It has three sealed segments and some newer records."""
    node = await start_broker(config=with_config(upkeep_interval_ms=10))
    await node.lead("logs")
    for _ in range(3):
        await write(node)
        await seal_on(node)
    await write(node)
    return node


@pytest.fixture
async def target(start_broker):
    """Node 2 has no replica yet."""
    return await start_broker(2, config=with_config(upkeep_interval_ms=10))


@pytest.fixture
async def wiper_of():
    with closing(ThreadExecutor("erasure", asyncio.get_running_loop())) as thread:
        yield lambda node: ReplicaWiper(node.app.replicas, node.app.sealing.rewriter, thread, ())


def log_of(node, topic="logs"):
    return node.replica(topic).log


async def produce(node, batch, topic="logs"):
    request = produce_request(node.metadata.image.topic_ids[topic], batch)
    [response] = [response async for response in node.stub.Produce([request])]
    [result] = response.results
    assert not result.error, result
    return result


async def write(node, topic="logs"):
    """Write the records of one segment, in two batches."""
    for _ in range(2):
        first = log_of(node, topic).end_offset
        offsets = range(first, first + SEGMENT_RECORDS // 2)
        await produce(node, batch_of(*(b"level=info line-%d" % at for at in offsets)), topic)


async def on_writer(node, job, *arguments, topic="logs"):
    log = log_of(node, topic)
    return await run_on_writer(node.app.replicas.context.writer, log, partial(job, log, *arguments))


async def seal_on(node, policy=UNMERGED, topic="logs"):
    now_ms = node.app.replicas.context.clock.wall_ms() + 1
    return await on_writer(node, partial(seal, now_ms=now_ms), policy, topic=topic)


async def trim(node, offset):
    await on_writer(node, lambda log: log.delete_before(offset))


def assign(metadata, *, bytes_per_s=None, topic="logs"):
    """Give node 2 a replica: by a throttled reassignment, or as if it had lost its disk."""
    moved = None
    if bytes_per_s is not None:
        throttle(metadata, bytes_per_s)
        moved = Reassignment(target=(1, 2), added=(2,), min_isr=1)
    metadata.change_partition(topic, 0, replicas=(1, 2), reassignment=moved)


def throttle(metadata, bytes_per_s):
    metadata.change(replace(metadata.image, reassignment_bytes_per_s=bytes_per_s))


async def until_in_isr(metadata, topic="logs"):
    await until(lambda: 2 in metadata.image.topic(topic).partitions[0].isr)


async def until_downloading(node):
    await until(lambda: temporary_files(node))


async def assert_caught_up(source, target):
    await until_in_isr(source.metadata)
    await until(lambda: log_of(target).start_offset == log_of(source).start_offset)
    assert rows_of(log_of(target)) == rows_of(log_of(source))
    await until(lambda: not temporary_files(target))


def temporary_files(node):
    return list(Path(node.app.directory.path).glob("*/copying-*"))


def sealed_ranges(node):
    names = [segment.name for segment in log_of(node).segments.all]
    return [(name.base_offset, name.end_offset) for name in names if name.is_sealed]


def stored_offsets(node):
    """Return the offsets of the rows in the Parquet files of a log."""
    paths = sorted(Path(log_of(node).path).glob("*.parquet"))
    return [at for path in paths for at in pq.read_table(path)["offset"].to_pylist()]


def copies(node, result):
    return node.scrape("millstream_seal_copies_total", result=result)


def counters(node):
    return node.app.replicas.context.counters


async def test_a_new_replica_receives_files_and_not_their_batches(source, target, metadata):
    assign(metadata)
    await assert_caught_up(source, target)
    assert sealed_ranges(target) == [(0, 10), (10, 20), (20, 30)]
    assert (copies(target, "copied"), copies(target, "rejected")) == (3, 0)
    assert counters(target).replication_bytes_in == log_of(source).size_bytes
    await write(source)
    assert log_of(target).end_offset == 50


async def test_more_partitions_than_concurrent_copies_catch_up(source, target, metadata):
    topics = [f"logs.{number}" for number in range(3)]
    for topic in topics:
        await source.lead(topic)
        await write(source, topic)
        await seal_on(source, topic=topic)
    for topic in topics:
        assign(metadata, topic=topic)
    for topic in topics:
        await until_in_isr(metadata, topic)
        assert rows_of(log_of(target, topic)) == rows_of(log_of(source, topic))
    assert copies(target, "copied") == len(topics)


async def test_a_replica_that_ends_within_a_segment_copies_the_next_one(
    source, target, metadata, start_broker
):
    assign(metadata)
    await until_in_isr(metadata)
    await target.stop()
    metadata.change_partition("logs", 0, isr=(1,))
    for _ in range(2):
        await write(source)
        await seal_on(source)
    target = await start_broker(2)
    await assert_caught_up(source, target)
    assert sealed_ranges(source)[3:] == [(30, 50), (50, 60)]
    assert sealed_ranges(target)[3:] == [(50, 60)]


async def test_a_follower_in_the_isr_acknowledges_only_after_its_copies(source, target, metadata):
    verification = HeldVerification(target)
    metadata.change_partition("logs", 0, replicas=(1, 2), isr=(1, 2))
    await until(lambda: verification.held)
    producing = asyncio.create_task(produce(source, batch_of(b"new")))
    await until(lambda: log_of(source).synced_end_offset == 41)
    assert source.replica("logs").state.high_watermark == 40
    verification.released.set()
    await producing
    assert rows_of(log_of(target)) == rows_of(log_of(source))


async def test_a_copy_does_not_wait_for_a_rewrite_of_the_log(source, target, metadata):
    verification = HeldVerification(target)
    assign(metadata)
    await until(lambda: verification.held)
    async with asyncio.timeout(60), target.app.sealing.rewriter.turn(log_of(target)):
        log_of(target).sealer.remove_abandoned_files()
        verification.released.set()
        await assert_caught_up(source, target)
    assert copies(target, "copied") == 3


async def test_a_follower_that_asks_for_no_sealed_segments_receives_batches(source, metadata):
    metadata.register(2, port=source.port)
    assign(metadata)
    async with ScriptedFollower(source.channel) as follower:
        await follower.begin(log_of(source).key.topic_id)
        pushes = await follower.records(40)
    assert sum(map(records_in, pushes)) == 40


async def test_followers_roll_where_the_leader_does(source, target, metadata):
    assign(metadata)
    await until_in_isr(metadata)
    for _ in range(2):
        await on_writer(source, lambda log: log.sealer.roll())
        await write(source)
    bases = [segment.base_offset for segment in log_of(target).segments.all]
    assert bases == [0, 10, 20, 30, 40, 50]


# Producer state and leader epochs


async def lead_transactions(node, metadata):
    """Let node 1 lead a log of three leader epochs. Transactions cross its segments, and one is
    still open."""
    former = ScriptedLeader(node_id=3)
    await former.start()
    metadata.register(3, former.port)
    metadata.create_topic("logs", [3], {"retention.ms": "-1"}, replicas=[(3, 1)])
    metadata.change_partition("logs", 0, leader_epoch=3)
    begun = await former.position(lambda each: each.HasField("begin") and each.leader_epoch == 3)
    batches = [
        (1, transactional([(b"k", b"aborted")], 1).data),
        (1, batch_of(b"once", producer_id=7)),
        (2, transactional([(b"k", b"committed")], 2).data),
        (2, marker(1, 1, committed=False).data),
        (3, marker(2, 1, committed=True).data),
        (3, transactional([(b"k", b"open")], 3).data),
    ]
    for offset, (epoch, batch) in enumerate(batches):
        frame = stored_frame(batch, offset, epoch)
        await former.push(begun, frame, previous_offset=offset, begins_segment=offset in (3, 5))
    await former.reported(len(batches))
    await former.stop()
    metadata.change_partition("logs", 0, leader_id=1, leader_epoch=4, replicas=(1,), isr=(1,))
    await node.until_leading("logs")
    await on_writer(node, lambda log: log.flush())
    await on_writer(node, partial(seal, roll=False), UNMERGED)
    assert sealed_ranges(node) == [(0, 3), (3, 5)]


@pytest.mark.parametrize("restarts", [False, True])
async def test_a_new_replica_leads_with_the_producer_state_of_copied_files(
    start_broker, target, metadata, restarts
):
    source = await start_broker()
    await lead_transactions(source, metadata)
    assign(metadata)
    await until_in_isr(metadata)
    assert sealed_ranges(target) == [(0, 3), (3, 5)]
    await source.stop()
    if restarts:
        await target.stop()
        target = await start_broker(2)
    metadata.change_partition("logs", 0, leader_id=2, leader_epoch=5, isr=(2,))
    await target.until_leading("logs")
    log = log_of(target)
    assert log.epochs.entries == ((1, 0), (2, 2), (3, 4), (5, 6))
    assert (list(log.aborted), target.replica("logs").last_stable_offset) == ([(1, 0, 3)], 5)
    assert [value for _, _, value in committed_rows(log)] == [b"once", b"committed"]
    assert (await produce(target, batch_of(b"once", producer_id=7))).base_offset == 1
    assert log.end_offset == 6


async def test_a_transaction_from_an_earlier_leader_epoch_is_continued_with_batches(
    start_broker, target, metadata
):
    source = await start_broker()
    await lead_transactions(source, metadata)
    verification = HeldVerification(target, skipped=1)
    assign(metadata)
    await until(lambda: verification.held)
    metadata.change_partition("logs", 0, leader_epoch=5)
    await until_in_isr(metadata)
    assert sealed_ranges(target) == [(0, 3)]
    assert committed_rows(log_of(target)) == committed_rows(log_of(source))


# Changes during a copy


async def test_a_segment_that_is_merged_during_its_copy_is_copied_again(source, target, metadata):
    assign(metadata, bytes_per_s=4)
    await until_downloading(target)
    await seal_on(source, AT_ONCE)
    throttle(metadata, 0)
    await assert_caught_up(source, target)
    assert sealed_ranges(target) == sealed_ranges(source) == [(0, 40)]
    assert copies(target, "rejected") == 0


async def test_a_copy_from_a_deposed_leader_is_not_appended(source, target, metadata):
    verification = HeldVerification(target)
    assign(metadata)
    await until(lambda: verification.held)
    metadata.change_partition("logs", 0, leader_id=2, leader_epoch=2, isr=(2,), replicas=(2,))
    await target.until_leading("logs")
    verification.released.set()
    await until(lambda: not temporary_files(target))
    assert (await produce(target, batch_of(b"new"))).base_offset == 0
    assert rows_of(log_of(target)) == [(0, None, b"new")]


async def test_a_copy_is_not_appended_once_the_image_has_a_new_leader_epoch(
    source, target, metadata, monkeypatch
):
    verification = HeldVerification(target)
    assign(metadata)
    await until(lambda: verification.held)
    with monkeypatch.context() as patch:  # The broker has not acted on the new image yet.
        patch.setattr(target.view, "tell", lambda _: None)
        metadata.change_partition("logs", 0, leader_epoch=2)
    verification.released.set()
    await until(lambda: not temporary_files(target))
    await on_writer(target, lambda _: None)  # An append renames the files before it finishes.
    assert copies(target, "copied") == log_of(target).end_offset == 0


async def test_a_copy_begins_again_in_a_new_leader_epoch(source, target, metadata):
    verification = HeldVerification(target)
    assign(metadata)
    await until(lambda: verification.held)
    metadata.change_partition("logs", 0, leader_epoch=2)
    await until(lambda: verification.held == 2)
    verification.released.set()
    await assert_caught_up(source, target)
    assert copies(target, "copied") == 3


async def test_a_topic_is_deleted_during_a_copy(source, target, metadata):
    assign(metadata, bytes_per_s=4)
    await until_downloading(target)
    metadata.delete_topic("logs")
    await until(lambda: not target.app.directory.all_logs())
    await source.lead("logs")
    await write(source)
    await seal_on(source)
    assign(metadata, bytes_per_s=0)
    await until_in_isr(metadata)
    assert rows_of(log_of(target)) == rows_of(log_of(source))


async def test_a_broker_that_stops_during_a_copy_removes_its_files_at_the_next_start(
    source, target, metadata, start_broker
):
    assign(metadata, bytes_per_s=4)
    await until_downloading(target)
    await target.stop()
    throttle(metadata, 0)
    await assert_caught_up(source, await start_broker(2))


# Trims and erasures


@pytest.mark.parametrize(("start", "copied_from"), [(10, 10), (12, 20), (15, 20)])
async def test_a_segment_with_trimmed_records_is_not_copied(
    source, target, metadata, start, copied_from
):
    await trim(source, start)
    assign(metadata)
    await assert_caught_up(source, target)
    assert stored_offsets(target) == list(range(copied_from, 30))
    assert log_of(target).start_offset == start


@pytest.mark.parametrize("start", [5, 10, 25])
async def test_a_trim_during_a_copy_reaches_the_new_replica(source, target, metadata, start):
    verification = HeldVerification(target)
    assign(metadata)
    await until(lambda: verification.held)
    await trim(source, start)
    verification.released.set()
    await assert_caught_up(source, target)
    await seal_on(target)
    assert stored_offsets(target) == list(range(start, 40))


async def test_an_erasure_during_a_download_ends_it(source, target, metadata, wiper_of):
    assign(metadata, bytes_per_s=4)
    await until_downloading(target)
    assert await wiper_of(source).wipe_replica(source.replica("logs"), ERASED)
    throttle(metadata, 0)
    await assert_caught_up(source, target)
    assert stored_offsets(target) == [at for at in range(30) if at != 3]


async def test_an_erasure_after_a_download_waits_for_the_copy(source, target, metadata, wiper_of):
    def may_be_wiped():
        log = log_of(target)
        request = CompareLogRequest(topic_id=log.key.topic_id, end_offset=log.end_offset)
        compared = compare_log(source.app.replicas, request)
        return is_reconciled(range(log.start_offset, log.end_offset), compared, ERASED)

    verification = HeldVerification(target)
    assign(metadata)
    await until(lambda: verification.held)
    assert await wiper_of(source).wipe_replica(source.replica("logs"), ERASED)
    assert not may_be_wiped()
    verification.released.set()
    await until(may_be_wiped)
    assert await wiper_of(target).wipe_replica(target.replica("logs"), ERASED)
    await assert_caught_up(source, target)
    assert 3 not in stored_offsets(target)


async def test_an_erasure_waits_for_the_files_of_an_abandoned_copy(
    source, target, metadata, wiper_of
):
    verification = HeldVerification(target)
    assign(metadata)
    await until(lambda: verification.held)
    metadata.change_partition("logs", 0, leader_id=2, leader_epoch=2, isr=(2,), replicas=(2,))
    await target.until_leading("logs")
    wiping = asyncio.create_task(wiper_of(target).wipe_replica(target.replica("logs"), ERASED))
    assert not (await asyncio.wait([wiping], timeout=0.1))[0]
    verification.released.set()
    await wiping
    assert temporary_files(target) == []


# Corrupt files


def content_of(path):
    return bytearray(Path(path).read_bytes())


def corrupt(path):
    content = content_of(path)
    content[len(content) // 2] ^= 0xFF
    Path(path).write_bytes(content)


@pytest.mark.parametrize("kind", ["outline", "parquet"])
@pytest.mark.parametrize("damage", ["a flipped byte", "another segment", "a shorter file"])
async def test_a_corrupt_copy_is_replaced_by_batches(
    source, target, metadata, monkeypatch, kind, damage
):
    first, second = (each.sealed_paths for each in log_of(source).segments.all[:2])
    original = first if damage == "another segment" else second
    content = content_of(getattr(original, kind))
    if damage == "a flipped byte":
        content[len(content) // 3] ^= 0xFF
    elif damage == "a shorter file":
        del content[-1]
    serve(source, monkeypatch, getattr(second, kind), bytes(content))
    assign(metadata)
    await assert_caught_up(source, target)
    assert sealed_ranges(target) == [(0, 10), (20, 30)]
    assert copies(target, "rejected") == 1


def serve(node, monkeypatch, path, content):
    """Let a leader send other content for one of its files. Its own reads are not affected."""
    servicer = node.app.sealing._servicer
    real = servicer._read

    def read(asked, position, size):
        return content[position : position + size] if asked == path else real(asked, position, size)

    monkeypatch.setattr(servicer, "_read", read)


async def test_a_file_that_the_leader_cannot_read_is_replaced_by_batches(source, target, metadata):
    source.app.directory.files.remove(log_of(source).segments.all[1].search_index_path)
    assign(metadata)
    await assert_caught_up(source, target)
    assert sealed_ranges(target) == [(0, 10), (20, 30)]


async def test_a_lasting_failure_of_copies_does_not_stop_replication(
    source, target, metadata, monkeypatch
):
    async def time_out(*_):
        raise ServiceError(Reason.UNAVAILABLE, "the call timed out")

    monkeypatch.setattr(downloads, "forward", time_out)
    assign(metadata)
    await assert_caught_up(source, target)
    assert sealed_ranges(target) == []


async def test_a_copy_with_a_corrupt_index_is_kept_and_indexed_again(source, target, metadata):
    corrupt(log_of(source).segments.all[1].search_index_path)
    assign(metadata)
    await assert_caught_up(source, target)
    assert [each.needs_refresh for each in log_of(target).segments.all[:3]] == [False, True, False]


async def test_a_corrupt_leader_does_not_pass_its_corruption_on(source, target, metadata):
    corrupt(log_of(source).segments.all[1].parquet_path)
    assign(metadata)
    await until(lambda: copies(target, "rejected"))
    await until(lambda: log_of(source).failure)
    assert (sealed_ranges(target), log_of(target).end_offset) == ([(0, 10)], 10)
    assert log_of(target).failure is None


async def test_a_segment_with_a_later_epoch_than_its_leader_is_rejected(
    start_broker, target, metadata, monkeypatch
):
    source = await start_broker()
    await lead_transactions(source, metadata)
    real = catch_up.load_copy
    monkeypatch.setattr(
        catch_up, "load_copy", lambda log, name, paths, _: real(log, name, paths, 2)
    )
    assign(metadata)
    await until_in_isr(metadata)
    assert (sealed_ranges(target), copies(target, "rejected")) == ([(0, 3)], 1)


async def test_an_offer_that_does_not_continue_the_log_is_rejected(leader, follower):
    begun = await leader.begin()
    await leader.push(begun, previous_offset=5, sealed_end_offset=10)
    assert (await leader.begin()).begin.copies_sealed_from == 0
    assert counters(follower).refused_pushes == 1


# The throttle of reassignments


async def test_copies_of_a_reassignment_obey_its_throttle(source, target, metadata):
    await produce(source, batch_of(Random(1).randbytes(100_000)))
    await seal_on(source)
    size_bytes = log_of(source).size_bytes
    began_s = asyncio.get_running_loop().time()
    assign(metadata, bytes_per_s=size_bytes)
    await assert_caught_up(source, target)
    # The burst and the last piece are not waited for, and each is a quarter of a second's bytes.
    assert asyncio.get_running_loop().time() - began_s > 0.45


async def test_the_throttle_counts_only_the_bytes_of_the_files(
    source, target, metadata, monkeypatch
):
    counted = []
    monkeypatch.setattr(source.app.sealing._servicer._throttle, "pushed", counted.append)
    assign(metadata, bytes_per_s=10**6)
    await until_in_isr(metadata)
    assert sum(counted) == log_of(source).sealer.sealed_sizes()[1]


async def test_throttled_copies_do_not_delay_the_repair_of_another_replica(
    source, target, metadata
):
    for topic in ("logs.a", "logs.b"):
        await source.lead(topic)
        await write(source, topic)
        await seal_on(source, topic=topic)
        assign(metadata, bytes_per_s=4, topic=topic)
    await until(lambda: len(temporary_files(target)) == 2)
    assign(metadata)
    await until_in_isr(metadata)
    assert copies(target, "copied") == 3
