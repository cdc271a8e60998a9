"""A follower copies the files that its leader has sealed, or else seals its own records."""

from collections.abc import AsyncIterator
from pathlib import Path

import grpc
import pytest

from millstream.record import build_batch, encode_records
from millstream.record.compression import ZSTD, compress
from millstream.v1 import broker_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import sealed_copy_service_pb2 as copy_pb
from millstream_protocol.v1.sealed_copy_service_pb2_grpc import SealedCopyServiceStub
from millstream_server.erasure.broker.replica_wiper import ReplicaWiper
from millstream_server.runtime.rpc.errors import error_of
from millstream_server.sealing.broker import scheduler
from millstream_server.sealing.broker.copies import downloads, mirror, servicer
from millstream_server.sealing.broker.feature import BrokerSealing
from millstream_server.sealing.worker.run import run_job
from millstream_server.storage.log.log import Log
from millstream_server.storage.model.erased_offsets import ErasedOffsets
from millstream_server.storage.sealed.jobs import FillJob, Job, RewriteJob
from tests.fakes.broker_node import BrokerNode, batch_of, produce_request, with_config
from tests.fakes.cluster import FakeMetadata
from tests.fakes.memory_files import MemoryFiles
from tests.fakes.sealed_files import rows_in, unframed
from tests.fakes.sealing_worker import UnreliableWorker
from tests.sealing import until_sealed
from tests.waiting import until

pytestmark = pytest.mark.slow

MIB = 1024 * 1024
DISK_BYTES = 100_000 * MIB
TOO_LITTLE_FOR_MERGES = 200 * MIB
# With this log.seal.ms, only the test rolls segments, and a follower waits for as long as it runs.
PATIENT_MS = 600_000
IMPATIENT_MS = 100
LINES = [b"level=info request=%d" % number for number in range(20)]


class LargeDisk(MemoryFiles):
    """Its capacity limits only the free space, so a broker's reserve keeps its usual size."""

    def disk_usage(self, path: str) -> tuple[int, int]:
        return DISK_BYTES, self.capacity_bytes or DISK_BYTES


class Broker(BrokerNode):
    """A broker with a disk in memory, which hosts the topic "logs"."""

    def __init__(
        self, metadata: FakeMetadata, node_id: int, seal_ms: int, files: MemoryFiles
    ) -> None:
        config = with_config(seal_ms=seal_ms, upkeep_interval_ms=10)
        super().__init__(metadata, Path("/data"), node_id=node_id, config=config, files=files)
        self.files = files
        self.worker = UnreliableWorker(self)
        self.worker.dies = self._note_job
        # The seals and merges that this broker has done itself.
        self.own_rewrites = 0

    def _note_job(self, job: Job) -> bool:
        self.own_rewrites += isinstance(job, RewriteJob) and not job.has_copy
        return False

    @property
    def log(self) -> Log:
        return self.replica("logs").log

    async def roll(self) -> None:
        await self.app.sealing.rewriter.roll(self.log)

    async def seal(self) -> None:
        await self.roll()
        await until_sealed(self.log)

    async def set_free_space(self, free_bytes: int) -> None:
        self.files.capacity_bytes = free_bytes
        context = self.app.replicas.context
        await context.disk.read_usage(context.reads)

    def skip_time(self, time_ms: int) -> None:
        clock = self.app.replicas.context.clock
        monotonic_ms = clock.monotonic_ms
        clock.monotonic_ms = lambda: monotonic_ms() + time_ms

    def copies(self) -> dict[str, float]:
        counts = {
            result: self.scrape("millstream_seal_copies_total", result=result)
            for result in ("copied", "rejected", "late")
        }
        return {result: count for result, count in counts.items() if count}

    def sealed_files(self) -> list[bytes]:
        """Return the content of the Parquet files and the search indexes."""
        sealed = [segment for segment in self.log.segments.all if segment.name.is_sealed]
        return [self.files.content(path) for each in sealed for path in each.paths[-2:]]

    def sealed_batches(self) -> list[bytes]:
        batches = []
        for segment in self.log.segments.all[:-1]:
            job = FillJob(segment.parquet_path, self.files.content(segment.store.path))
            batches += unframed(run_job(job, self.files).frames)
        return batches

    def sealed_values(self) -> list[bytes]:
        return [row["value"] for row in rows_in(self.sealed_batches())]

    def temporary_files(self) -> list[str]:
        return [name for name in self.files.list_directory(self.log.path) if "sealing-" in name]


class Cluster:
    """Node 1 leads the topic "logs", and node 2 follows it."""

    def __init__(self, metadata: FakeMetadata) -> None:
        self.metadata = metadata
        self.brokers: list[Broker] = []

    async def add(
        self, node_id: int, seal_ms: int = PATIENT_MS, files: MemoryFiles | None = None
    ) -> Broker:
        self.brokers.append(Broker(self.metadata, node_id, seal_ms, files or LargeDisk()))
        await self.brokers[-1].start(epoch=len(self.brokers))
        return self.brokers[-1]

    async def start(self, follower_seal_ms: int = PATIENT_MS) -> tuple[Broker, Broker]:
        leader, follower = await self.add(1), await self.add(2, follower_seal_ms)
        self.metadata.create_topic("logs", [1], replicas=[(1, 2)])
        await leader.until_leading("logs")
        return leader, follower

    async def write(self, *batches: bytes) -> None:
        """Write some batches, by default one with ``LINES``, to both replicas."""
        call = self.brokers[0].stub.Produce()
        for batch in batches or [batch_of(*LINES)]:
            await call.write(produce_request(self.metadata.image.topic_ids["logs"], batch))
            assert not (await call.read()).results[0].error
        call.cancel()

    async def seal_on_both(self) -> None:
        """Write ``LINES`` as a segment of their own."""
        await self.write()
        for broker in self.brokers:
            await broker.seal()

    async def start_with_sealed_leader(self) -> tuple[Broker, Broker]:
        """The follower has ``LINES`` in its active segment, and asks for the file once it rolls."""
        leader, follower = await self.start()
        await self.write()
        await leader.seal()
        return leader, follower


@pytest.fixture
async def cluster(
    metadata: FakeMetadata, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Cluster]:
    monkeypatch.setattr(scheduler, "_INTERVAL_MS_MAX", 10)
    cluster = Cluster(metadata)
    yield cluster
    for broker in cluster.brokers:
        await broker.stop()


@pytest.fixture
def asked_offsets(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The offsets of the segments about which the leader has responded."""
    offsets: list[int] = []
    find = downloads.LeaderFiles.find

    async def note(leader: downloads.LeaderFiles, offset: int) -> copy_pb.FindSealedSegmentResponse:
        found = await find(leader, offset)
        offsets.append(offset)
        return found

    monkeypatch.setattr(downloads.LeaderFiles, "find", note)
    return offsets


async def assert_sealed_itself(follower: Broker, values: list[bytes], **copies: int) -> None:
    await until_sealed(follower.log)
    await until(lambda: not follower.temporary_files())
    assert follower.copies() == copies
    assert follower.own_rewrites
    assert follower.sealed_values() == values
    assert follower.replica("logs").online
    assert not follower.scrape("millstream_seal_failures_total")


def stall_downloads(leader: Broker, monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """Let the leader respond to each read with a time to wait. Return the times of the reads."""
    asked_s: list[float] = []
    cold_reads = leader.app.replicas.context.cold_reads
    monkeypatch.setattr(cold_reads, "wait_s", lambda now_s: asked_s.append(now_s) or 0.01)
    return asked_s


async def test_a_follower_copies_records_of_every_kind_without_sealing_them(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(servicer, "_PIECE_BYTES", 1000)
    leader, follower = await cluster.start()
    headers = [[("app", b"shop"), ("app", None)], [], [("trace", b"\xff")]]
    mixed = encode_records(
        [b"text", None, b"\xff"], [b"key", b"deleted", None], [0, 7, -3], headers
    )
    times = {"base_timestamp_ms": 1000, "max_timestamp_ms": 1007}
    await cluster.write(
        build_batch(mixed, record_count=3, **times),
        build_batch(compress(ZSTD, mixed), record_count=3, attributes=ZSTD, **times),
    )
    stored = unframed(follower.log.read(0, MIB, follower.log.written_end_offset))
    await leader.seal()
    await follower.seal()
    await until(follower.copies)
    assert (follower.copies(), follower.own_rewrites) == ({"copied": 1}, 0)
    assert follower.sealed_files() == leader.sealed_files()
    assert rows_in(follower.sealed_batches()) == rows_in(stored)


async def test_a_follower_rolls_where_its_leader_does_and_copies_its_merges(
    cluster: Cluster,
) -> None:
    leader, follower = await cluster.start()
    for _ in range(4):
        await cluster.write()
        await leader.seal()
    await until(lambda: leader.log.segment_count == 2)
    await cluster.write()
    await until(lambda: follower.log.segments.all[0].name.end_offset == 4 * len(LINES))
    assert (follower.sealed_files(), follower.own_rewrites) == (leader.sealed_files(), 0)


async def test_a_follower_waits_for_a_leader_that_seals_and_merges_later(cluster: Cluster) -> None:
    leader, follower = await cluster.start()
    await leader.set_free_space(TOO_LITTLE_FOR_MERGES)
    for _ in range(4):
        await cluster.seal_on_both()
    assert follower.log.segment_count == 5
    await leader.set_free_space(DISK_BYTES)
    await until(lambda: follower.copies() == {"copied": 5})
    assert (follower.log.segment_count, follower.own_rewrites) == (2, 0)
    assert follower.sealed_files() == leader.sealed_files()
    assert follower.sealed_values() == 4 * LINES


async def test_a_busy_follower_merges_itself_if_its_leader_only_seals(
    cluster: Cluster, asked_offsets: list[int]
) -> None:
    leader, follower = await cluster.start()
    await leader.set_free_space(TOO_LITTLE_FOR_MERGES)
    for _ in range(4):
        await cluster.seal_on_both()
    await until(lambda: asked_offsets[-1] == 0)
    follower.skip_time(PATIENT_MS // 2)
    await cluster.seal_on_both()
    follower.skip_time(PATIENT_MS // 2)
    await until(lambda: follower.log.segment_count == 2)
    assert (follower.copies(), follower.own_rewrites) == ({"copied": 5, "late": 1}, 1)


async def test_a_follower_waits_anew_for_the_segment_after_a_copy(
    cluster: Cluster, asked_offsets: list[int]
) -> None:
    leader, follower = await cluster.start()
    leader.worker.may_run.clear()
    await cluster.write()
    await leader.roll()
    await cluster.write()
    await until(lambda: len(asked_offsets) > 1)
    leader.worker.may_run.set()
    await until(follower.copies)
    follower.skip_time(PATIENT_MS)
    await until(lambda: asked_offsets[-1] == len(LINES))
    await leader.seal()
    await until_sealed(follower.log)
    assert follower.own_rewrites == 0


async def test_a_copy_replaces_several_segments_of_a_follower_that_rolled_by_itself(
    cluster: Cluster,
) -> None:
    leader, follower = await cluster.start()
    await cluster.write()
    await follower.roll()
    await cluster.write()
    await leader.seal()
    await until_sealed(follower.log)
    assert (follower.sealed_files(), follower.own_rewrites) == (leader.sealed_files(), 0)


@pytest.mark.parametrize("kind", ["parquet", "index"])
@pytest.mark.parametrize("is_truncated", [False, True])
async def test_a_follower_rejects_a_leaders_corrupt_file_and_stays_online(
    cluster: Cluster, kind: str, is_truncated: bool
) -> None:
    leader, follower = await cluster.start_with_sealed_leader()
    segment = leader.log.segments.all[0]
    segment.load_rows()  # Otherwise, the leader might find the corruption first.
    path = getattr(segment.sealed_paths, kind)
    content = bytearray(leader.files.content(path))
    content[100] ^= not is_truncated
    leader.files.damage(path, content[: -1 if is_truncated else None])
    await follower.roll()
    await assert_sealed_itself(follower, LINES, rejected=1)


async def test_a_follower_seals_itself_if_a_copy_crashes_its_worker(cluster: Cluster) -> None:
    _, follower = await cluster.start_with_sealed_leader()
    note_job = follower.worker.dies
    follower.worker.dies = lambda job: note_job(job) or job.has_copy
    await follower.roll()
    await assert_sealed_itself(follower, LINES, rejected=1)


async def test_a_leaders_file_does_not_bring_back_a_record_that_the_follower_has_erased(
    cluster: Cluster,
) -> None:
    _, follower = await cluster.start_with_sealed_leader()
    app = follower.app
    wiper = ReplicaWiper(app.replicas, app.sealing.rewriter, app.replicas.context.reads, [])
    assert await wiper.wipe_replica(follower.replica("logs"), ErasedOffsets.of_records([(3, 1)]))
    await assert_sealed_itself(follower, LINES[:3] + LINES[4:], rejected=1)


async def test_a_leaders_file_does_not_bring_back_deleted_records(cluster: Cluster) -> None:
    leader, follower = await cluster.start_with_sealed_leader()
    leader.worker.may_run.clear()
    # The trim of the plain segment would invalidate a rewrite, and so cause a second comparison.
    follower.worker.may_run.clear()
    untrimmed = follower.log.segments.all[0]
    deletion = pb.RecordDeletion(topic="logs", partition=0, before_offset=3)
    await leader.stub.DeleteRecords(pb.DeleteRecordsRequest(deletions=[deletion]))
    await until(lambda: untrimmed not in follower.log.segments.all)
    follower.worker.may_run.set()
    await assert_sealed_itself(follower, LINES[3:], rejected=1)


async def test_a_copy_whose_records_are_deleted_meanwhile_does_not_count_as_rejected(
    cluster: Cluster,
) -> None:
    leader, follower = await cluster.start_with_sealed_leader()
    follower.worker.may_run.clear()
    await follower.roll()
    await until(lambda: follower.worker.running)
    source_path = follower.log.segments.all[0].store.path
    deletion = pb.RecordDeletion(topic="logs", partition=0, before_offset=len(LINES))
    await leader.stub.DeleteRecords(pb.DeleteRecordsRequest(deletions=[deletion]))
    await until(lambda: not follower.files.exists(source_path))
    follower.worker.may_run.set()
    await cluster.seal_on_both()
    await until(lambda: follower.copies() == {"copied": 1})


async def test_a_follower_seals_itself_if_its_leader_never_delivers(cluster: Cluster) -> None:
    _, follower = await cluster.start(IMPATIENT_MS)
    await cluster.write()
    await assert_sealed_itself(follower, LINES, late=1)


async def test_a_follower_seals_itself_if_its_leader_lacks_the_service(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(BrokerSealing, "register", lambda self, table: None)
    leader, follower = await cluster.start(IMPATIENT_MS)
    await cluster.write()
    await leader.seal()
    await assert_sealed_itself(follower, LINES, late=1)


async def test_a_leader_that_does_not_respond_is_not_asked_about_each_segment(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    offsets: list[int] = []

    async def time_out(leader: downloads.LeaderFiles, offset: int) -> None:
        offsets.append(offset)
        raise ServiceError(Reason.TIMED_OUT, "deadline exceeded")

    monkeypatch.setattr(downloads.LeaderFiles, "find", time_out)
    monkeypatch.setattr(mirror, "_PAUSE_AFTER_TIMEOUT_MS", PATIENT_MS)
    _, follower = await cluster.start(IMPATIENT_MS)
    for _ in range(2):
        await cluster.write()
        await until_sealed(follower.log)
    assert offsets == [0]


async def test_a_follower_seals_itself_if_a_download_never_completes(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(mirror, "_DOWNLOAD_S_MAX", 0.1)
    leader, follower = await cluster.start_with_sealed_leader()
    stall_downloads(leader, monkeypatch)
    await follower.roll()
    await assert_sealed_itself(follower, LINES, late=1)


async def test_a_follower_does_not_wait_for_a_leader_whose_sealing_is_stuck(
    cluster: Cluster,
) -> None:
    leader, follower = await cluster.start()
    leader.worker.dies = lambda job: True
    await cluster.write()
    await leader.roll()
    await follower.roll()
    await assert_sealed_itself(follower, LINES)


async def test_a_follower_does_not_wait_while_its_disk_is_tight(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    _, follower = await cluster.start()
    await cluster.write()
    disk = follower.app.replicas.context.disk
    monkeypatch.setattr(type(disk), "is_tight", property(lambda each: each is disk))
    await follower.roll()
    await assert_sealed_itself(follower, LINES, late=1)


async def test_a_follower_abandons_its_download_from_a_deposed_leader(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    leader, follower = await cluster.start_with_sealed_leader()
    asked_s = stall_downloads(leader, monkeypatch)
    await follower.roll()
    await until(lambda: asked_s)
    leader.view.behind = cluster.metadata.image  # It does not learn of the election.
    cluster.metadata.change_partition("logs", 0, leader_id=2, leader_epoch=2, isr=(2,))
    await assert_sealed_itself(follower, LINES)


async def test_files_are_served_only_by_the_leader_in_its_epoch_and_while_they_are_current(
    cluster: Cluster,
) -> None:
    leader, follower = await cluster.start_with_sealed_leader()
    await follower.seal()

    async def rejection(broker: Broker, leader_epoch: int, seal_id: str) -> Reason:
        place = copy_pb.LeaderOffset(topic_id=broker.log.key.topic_id, leader_epoch=leader_epoch)
        kind = copy_pb.SEALED_FILE_KIND_PARQUET
        request = copy_pb.ReadSealedFileRequest(place=place, seal_id=seal_id, kind=kind)
        with pytest.raises(grpc.RpcError) as raised:
            await SealedCopyServiceStub(broker.channel).ReadSealedFile(request)
        return error_of(raised.value).reason

    seal_id, copy_id = (each.log.segments.all[0].name.seal_id for each in (leader, follower))
    assert await rejection(follower, 1, copy_id) is Reason.NOT_LEADER
    assert await rejection(leader, 0, seal_id) is Reason.FENCED_LEADER_EPOCH
    assert await rejection(leader, 2, seal_id) is Reason.UNKNOWN_LEADER_EPOCH
    assert await rejection(leader, 1, copy_id) is Reason.OFFSET_NOT_AVAILABLE


async def test_a_power_loss_after_the_swap_loses_no_record(cluster: Cluster) -> None:
    leader, follower = await cluster.start_with_sealed_leader()
    await follower.roll()
    await until(lambda: follower.copies() == {"copied": 1})
    with follower.files.lock:
        files = follower.files.copy()
    files.power_loss()
    sealed_files = leader.sealed_files()
    await leader.stop()  # The follower must not be able to replicate the records again.
    await follower.stop()
    restarted = await cluster.add(2, files=files)
    await until(lambda: restarted.app.replicas.by_key)
    assert restarted.sealed_files() == sealed_files
    assert restarted.sealed_values() == LINES
