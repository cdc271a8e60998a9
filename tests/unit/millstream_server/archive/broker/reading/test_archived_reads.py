"""A broker serves evicted records from an archive whose segments end at other offsets than its
own, and turns every failure of the archive into a retriable error."""

import asyncio
from contextlib import closing
from pathlib import Path
from random import Random

import pytest
from msgspec.structs import replace

from millstream.v1 import broker_service_pb2 as pb
from millstream_metadata.archive import ArchiveState
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.archive.broker.reading.reads import ArchivedReads
from millstream_server.archive.manifests.changes import ManifestChange, ManifestLimits
from millstream_server.archive.manifests.format import ArchivedSegment, ObjectRef, encode_aborted
from millstream_server.archive.manifests.names import ObjectStem, PartitionFolder
from millstream_server.archive.marker.binding import ArchiveBinding, marker_key
from millstream_server.broker.fetch.local_subscription import LocalSubscription
from millstream_server.broker.resources.config import ArchiveConfig
from millstream_server.broker.state.isolation import READ_COMMITTED
from millstream_server.cluster.transactions.coordinators import TransactionCoordinators
from millstream_server.runtime.system.production import SystemFiles, ThreadExecutor
from millstream_server.sealing.worker.run import run_job
from millstream_server.storage.model.epochs import EpochStart
from millstream_server.storage.sealed.jobs import PlainSource, RewriteJob, SealedPaths
from tests.fakes.broker_node import batch_of, produce_request
from tests.fakes.memory_store import MemoryStore
from tests.fakes.scripted_joins import ScriptedJoins, in_transaction, produce, write_marker
from tests.suites import cases
from tests.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("manual_sealing")]

# The log has four segments of ten offsets. A transaction begins at 9 and is aborted at 29.
ABORTED, MARKER, SEAM, END = (9, 19), 29, 30, 40
COMMITTED = [offset for offset in range(END) if offset not in (*ABORTED, MARKER)]
# The timestamp of each batch of three records.
TIMES_MS = [2000, 4000, 3000, 5000, 9000, 6000, 9000, 7000, 7000, 8000, 9000, 8000]
NEVER_MS = 3_600_000


def value_at(offset):
    return Random(offset).randbytes(50_000)


class Tiered:
    """A leader of "logs", and an archive that the test fills."""

    def __init__(self, node, folder, thread):
        self.node, self._folder = node, folder
        self.store, self._random, self._head = MemoryStore(), Random(0), None
        self.objects = self.store.bucket.objects
        self.objects[marker_key("test", "id")] = b""
        self.context, self.reader = node.app.replicas.context, node.app.replicas.reader
        self.binding = ArchiveBinding(self.store, node.view, self._random, NEVER_MS)
        self.reads = self.reader.archived = ArchivedReads(
            node.app.replicas, self.binding, SystemFiles(), thread
        )
        self.times_ms, self._sources = {}, []
        self.configure()

    def configure(self, read_stall_ms=NEVER_MS, **settings):
        archive = ArchiveConfig(read_stall_ms=read_stall_ms, **settings)
        self.context.config = replace(self.context.config, archive=archive)

    async def write(self):
        node, times_ms = self.node, iter(TIMES_MS)
        topic_id = await node.lead("logs", 2)
        self.replica = node.replica("logs")
        self.log = self.replica.log
        await produce(node, produce_request(topic_id, batch_of(value_at(0)), partition=1))
        for base in range(0, END, 10):
            for first in range(base, base + 9, 3):
                await self._append(range(first, first + 3), next(times_ms))
            if base + 9 in ABORTED:
                await produce(node, in_transaction(topic_id, base // 10))
            elif base + 9 == MARKER:
                await write_marker(node, topic_id, 1)
            else:
                await self._append([base + 9], 2000)
            self.roll(base)
        self._aborted = self.log.aborted
        assert len(self._aborted) == 1

    def roll(self, base):
        data = Path(self.log.segments.active.store.path).read_bytes()
        (copy := self._folder / f"{base}.log").write_bytes(data)
        self._sources.append(PlainSource(str(copy), len(data), base, base + 10))
        self.log.sealer.roll()

    async def _append(self, offsets, time_ms):
        batch = batch_of(
            *map(value_at, offsets), base_timestamp_ms=time_ms, max_timestamp_ms=time_ms
        )
        await produce(self.node, produce_request(self.log.key.topic_id, batch))
        self.times_ms |= dict.fromkeys(offsets, time_ms)

    async def commit(self, *ranges, start_offset=0):
        """Archive ranges of offsets, each cut from a segment that begins at 0."""
        image = replace(self.node.metadata.image, archive=ArchiveState("id"))
        folder, manifests = PartitionFolder.of(image, *self.log.key), self.binding.manifests
        change = ManifestChange(
            start_offset=start_offset, segments=tuple(self._upload(folder, *at) for at in ranges)
        )
        revision = await manifests.revise(
            folder, self._head, change, self._stem(), 0, ManifestLimits(2, 2)
        )
        self.objects |= {folder.key(name): data for name, data in revision.objects.items()}
        self._head, state = revision.head, ArchiveState("id", {self.log.key: revision.pointer})
        self.node.metadata.change(replace(image, archive=state))

    def _stem(self):
        return ObjectStem.new(self._head.sequence + 1 if self._head else 1, 1, self._random)

    def _upload(self, folder, base, end):
        stem, aborted = self._stem(), tuple(self._aborted.between(base, end))
        paths = SealedPaths(*(f"{self._folder}/{stem}.{part}" for part in "opi"))
        sources = tuple(self._sources[: end // 10])
        job = RewriteJob(sources, paths, False, 1, tuple(self._aborted), base, group_bytes=100_000)
        written = run_job(job, SystemFiles())

        def put(suffix, data):
            self.objects[folder.key(f"{stem}.{suffix}")] = data
            return ObjectRef.of(f"{stem}.{suffix}", data)

        return ArchivedSegment(
            base_offset=base,
            end_offset=end,
            size_bytes=written.parquet_bytes,
            record_bytes=written.record_bytes,
            max_timestamp_ms=max(self.times_ms.get(offset, 0) for offset in range(base, end)),
            append_timestamp_ms=0,
            oldest_ms=None,
            parquet=put("parquet", Path(paths.parquet).read_bytes()),
            outline=put("outline", Path(paths.outline).read_bytes()),
            index=None,
            aborted=put("aborted", encode_aborted(aborted)) if aborted else None,
            tail_bytes=8,  # The workers must ask for the rest.
            record_count=written.record_count,
            parser_version=1,
            epochs=(EpochStart(1, base),),
        )

    def keys(self, suffix):
        return [key for key in self.objects if key.endswith(suffix)]

    def subscribe(self, start=0, stop=END, partitions=(0,), **fields):
        start, stop = pb.Position(offset=start), pb.Position(offset=stop)
        request = pb.SubscribeRequest(start=start, stop=stop, **fields)
        replicas = [self.node.replica("logs", number) for number in partitions]
        return LocalSubscription(self.context.config, self.reader, replicas, request).batches()

    async def offsets(self, *bounds, **fields):
        found = [record async for run in self.subscribe(*bounds, **fields) for record in run]
        assert all(record.value in (value_at(record.offset), b"value") for record in found)
        return [record.offset for record in found]

    async def error(self, reason=Reason.STORAGE_ERROR):
        with pytest.raises(ServiceError) as caught:
            await self.offsets()
        assert (caught.value.reason, self.log.failure) == (reason, None)
        return caught.value.message

    async def recovers(self):
        async def is_readable():
            return await asyncio.gather(self.offsets(), return_exceptions=True) == [COMMITTED]

        await until(is_readable, pause_s=0.02)


@pytest.fixture
async def archived(start_broker, metadata, tmp_path, monkeypatch):
    """All records are in both tiers."""
    monkeypatch.setattr(TransactionCoordinators, "join", ScriptedJoins().join)
    node = await start_broker()
    with closing(ThreadExecutor("cache", asyncio.get_running_loop())) as thread:
        tiered = Tiered(node, tmp_path, thread)
        running = asyncio.create_task(tiered.reads.run())
        await tiered.write()
        await tiered.commit((0, 10), (10, 20), (20, END))
        yield tiered
        running.cancel()
        await asyncio.wait([running])


@pytest.fixture
def tiered(archived):
    archived.log.retention.evict_before(SEAM)
    assert not archived.log.aborted
    return archived


@pytest.mark.sampled
@pytest.mark.parametrize("cache_bytes", [0, 1 << 30])
async def test_a_read_may_begin_and_end_at_any_offset(tiered, cache_bytes):
    tiered.configure(cache_bytes=cache_bytes)
    for start in reversed(range(END)):
        stop = min(END, start + 5)
        assert await tiered.offsets(start, stop) == [at for at in COMMITTED if start <= at < stop]
    everything = await tiered.offsets(isolation_level=pb.ISOLATION_LEVEL_READ_UNCOMMITTED)
    assert everything == sorted([*COMMITTED, *ABORTED])


async def test_a_kafka_client_learns_of_an_abort_whose_marker_is_in_a_later_segment(tiered):
    def read():
        return tiered.reader.read_kafka(tiered.replica, READ_COMMITTED, ABORTED[1], 1)

    _, _, aborted = await tiered.reader.read_on_pool(tiered.replica, ABORTED[1], read, len)
    assert [transaction.first_offset for transaction in aborted] == [ABORTED[0]]


async def test_evicted_batches_in_memory_do_not_reveal_aborted_records(tiered):
    call = tiered.node.stub.Fetch()
    position = pb.FetchPosition(topic_id=tiered.log.key.topic_id, offset=ABORTED[1])
    await call.write(pb.FetchRequest(positions=[position], credit_bytes=1 << 24))
    while not (batches := (await call.read()).partitions[0].batches):
        pass
    call.cancel()
    assert (batches[0].base_offset, batches[0].record_count) == (ABORTED[1], 0)


async def test_a_read_continues_in_the_archive_if_eviction_overtakes_it(archived, monkeypatch):
    def evict_instead(log, *_):
        log.retention.evict_before(END)

    monkeypatch.setattr(type(archived.log), "read_recent", evict_instead)
    assert await archived.offsets() == COMMITTED
    assert archived.reader.readable_bytes(archived.replica, READ_COMMITTED, 0) > 1_000_000


async def test_a_merged_batch_of_the_archive_ends_where_the_local_log_begins(archived):
    for offset in range(END, END + 20):
        await produce(archived.node, produce_request(archived.log.key.topic_id, batch_of(b"value")))
        if offset % 10 == 9:
            archived.roll(offset - 9)
    await archived.commit((END, END + 20))
    archived.log.retention.evict_before(seam := END + 10)

    def read():
        return archived.reader.read_kafka(archived.replica, READ_COMMITTED, seam - 1, 1 << 20)

    _, next_offset, _ = await archived.reader.read_on_pool(archived.replica, seam - 1, read, len)
    assert next_offset == seam
    assert await archived.offsets(END, END + 20) == [*range(END, END + 20)]


async def test_a_sequential_reader_causes_downloads_ahead_of_it(tiered):
    hold = tiered.store.hold("get", tiered.keys(".parquet")[-1])
    assert await tiered.offsets(0, 6) == COMMITTED[:6]
    await hold.reached.wait()


@pytest.mark.parametrize("start", cases([0, 4, 14, 22, 23], default=[4]))
async def test_lookups_by_time_find_the_first_record_in_either_tier(tiered, start):
    tiered.log.delete_before(start)
    times = [(offset, time_ms) for offset, time_ms in tiered.times_ms.items() if offset >= start]
    for wanted_ms in range(1500, 10_000, 500):
        expected = next((pair for pair in times if pair[1] >= wanted_ms), None)
        assert await tiered.reader.find_by_timestamp(tiered.replica, wanted_ms, END) == expected
    newest = max(times, key=lambda pair: pair[1])
    assert await tiered.reader.find_max_timestamp(tiered.replica, END) == newest


async def test_an_outage_fails_only_what_needs_the_archive(archived):
    archived.log.retention.evict_before(10)
    archived.store.faults.down = True
    assert "injected fault" in await archived.error()
    with pytest.raises(ServiceError, match="injected fault"):
        await archived.reader.find_by_timestamp(archived.replica, 4000, END)
    assert await archived.reader.find_by_timestamp(archived.replica, 4001, END) == (10, 5000)
    assert await archived.offsets(10) == COMMITTED[9:]
    assert archived.reads.problems.found == ()
    archived.store.faults.down = False
    await archived.recovers()


async def test_an_archive_that_hangs_fails_the_read(tiered):
    tiered.configure(read_stall_ms=10)
    tiered.store.faults.hang = 1
    assert "does not respond" in await tiered.error()


async def test_a_download_does_not_delay_the_other_partitions_of_a_subscription(tiered):
    hold, partitions = tiered.store.hold("get"), []
    async for records in tiered.subscribe(0, 1, partitions=(0, 1)):
        for record in records:
            partitions.append(record.partition)
            hold.release()
    assert partitions == [1, 0]


async def test_a_read_follows_a_merge_whose_sources_are_already_deleted(tiered):
    hold, replaced = tiered.store.hold("get", ".parquet"), tiered.keys(".parquet")
    read = asyncio.create_task(tiered.offsets())
    await hold.reached.wait()
    await tiered.commit((0, END))
    for key in replaced:
        del tiered.objects[key]
    hold.release()
    assert await read == COMMITTED
    assert tiered.reads.problems.found == ()


async def test_trimmed_records_are_out_of_range_and_leave_the_cache(tiered):
    await tiered.offsets()
    first, second, _ = tiered.keys(".parquet")
    tiered.log.delete_before(4)
    await tiered.commit((4, 10), start_offset=4)
    await tiered.error(Reason.OFFSET_OUT_OF_RANGE)
    assert await tiered.offsets(4) == COMMITTED[4:]
    tiered.reads.access.forget_deleted()
    assert {first, second} & {*tiered.reads.access.cache.object_keys()} == {second}


@pytest.mark.parametrize(
    "suffix", cases([".parquet", ".outline", ".aborted", ".page.json"], default=[".parquet"])
)
@pytest.mark.parametrize("is_missing", [True, False], ids=["missing", "corrupt"])
async def test_a_lost_object_is_reported_until_it_is_restored(tiered, suffix, is_missing):
    key, problems = tiered.keys(suffix)[0], tiered.reads.problems
    intact = tiered.objects.pop(key)
    if not is_missing:
        tiered.objects[key] = intact[:20] + bytes([intact[20] ^ 1]) + intact[21:]
    assert key in await tiered.error()
    await problems.check(tiered.binding)
    [lost] = problems.found
    assert key in lost.message
    assert lost.end_offset == (20 if suffix == ".page.json" else 10)
    tiered.objects[key] = intact
    await problems.check(tiered.binding)
    await problems.check(tiered.binding)
    assert problems.found == ()


async def test_an_unmounted_share_has_lost_no_object(tiered):
    tiered.objects.clear()
    assert "is not this cluster's archive" in await tiered.error()
    assert tiered.reads.problems.found == ()


async def test_a_broker_without_the_pointer_or_the_archive_resets_no_consumer(tiered):
    tiered.node.metadata.change(replace(tiered.node.metadata.image, archive=ArchiveState("id")))
    assert "newest manifest" in await tiered.error()
    tiered.reader.archived = None
    assert "archive.url" in await tiered.error()
