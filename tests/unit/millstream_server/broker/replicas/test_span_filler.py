"""A broker's reads of sealed records survive changes of the log and failures of the workers."""

import asyncio
import errno
import gc
import weakref
from pathlib import Path

import pytest

from millstream.v1 import broker_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.maintenance.scrub import Scrub
from millstream_server.broker.replicas import span_filler
from millstream_server.broker.state.isolation import READ_COMMITTED
from millstream_server.runtime.system.production import SystemFiles
from millstream_server.sealing.worker.run import run_job
from millstream_server.storage.model.errors import LogDamagedError
from millstream_server.storage.sealed.jobs import Failed, FailureKind
from tests.fakes.broker_node import batch_of, produce_request
from tests.fakes.scripted_joins import produce
from tests.fakes.sealing import seal
from tests.waiting import until

VALUES = [b"%d" % number * 1_000 for number in range(20)]
EXITED = ServiceError(Reason.UNAVAILABLE, "a fill worker exited with code -9")


class ScriptedWorkers:
    """Runs jobs while ``may_run`` is set. Each of the ``failures`` replaces one result."""

    def __init__(self):
        self.jobs, self.failures = [], []
        self.may_run = asyncio.Event()
        self.may_run.set()

    async def run(self, job):
        self.jobs.append(job)
        await self.may_run.wait()
        result = self.failures.pop() if self.failures else run_job(job, SystemFiles())
        if isinstance(result, Exception):
            raise result
        return result

    def resize(self, count):
        pass

    async def close(self):
        pass


@pytest.fixture
def workers():
    return ScriptedWorkers()


@pytest.fixture
async def node(manual_sealing, start_broker, workers):
    """The leader of "logs", whose records are sealed, and of "plain", whose records are cold."""
    node = await start_broker()
    context = node.app.replicas.context
    context.sealing.fills = context.sealing.rewrites = workers
    for topic in ("logs", "plain"):
        topic_id = await node.lead(topic)
        await produce(node, produce_request(topic_id, *map(batch_of, VALUES)))
        node.replica(topic).log.flush()
    seal(node.replica("logs").log, now_ms=context.clock.wall_ms())
    return node


@pytest.fixture
def log(node):
    return node.replica("logs").log


async def subscribed(node, topic="logs", start=0, stop=None):
    stop = pb.Position(latest=True) if stop is None else pb.Position(offset=stop)
    request = pb.SubscribeRequest(topic=topic, start=pb.Position(offset=start), stop=stop)
    responses = node.stub.Subscribe(request)
    return [record.value async for response in responses for record in response.records]


async def fetch_error(node):
    """Fetch from offset 0, and return the error, or None once records arrive."""
    position = pb.FetchPosition(topic_id=node.replica("logs").state.topic_id)
    call = node.stub.Fetch()
    await call.write(pb.FetchRequest(positions=[position], credit_bytes=1 << 20))
    while True:
        for pushed in (await call.read()).partitions:
            if pushed.error or pushed.batches:
                call.cancel()
                return Reason.of_number(pushed.error) if pushed.error else None


async def waiting(workers, read):
    """Start a read, and return its task once it waits for a worker."""
    workers.may_run.clear()
    count, task = len(workers.jobs), asyncio.create_task(read)
    await until(lambda: len(workers.jobs) > count)
    return task


def flip_a_bit(path):
    content = bytearray(Path(path).read_bytes())
    content[20] ^= 1
    Path(path).write_bytes(content)


async def test_a_range_may_begin_and_end_inside_a_merged_batch(node):
    assert await subscribed(node, start=5, stop=8) == VALUES[5:8]


async def test_waiting_readers_share_a_job_and_leave_the_threads_free(node, workers):
    first = await waiting(workers, subscribed(node))
    others = asyncio.gather(*(subscribed(node) for _ in range(4)))
    assert await subscribed(node, "plain") == VALUES
    first.cancel()
    workers.may_run.set()
    assert await others == [VALUES] * 4
    assert len(workers.jobs) == 1


async def test_a_consumer_at_the_end_of_the_log_needs_no_worker(node, workers):
    await produce(node, produce_request(node.replica("logs").state.topic_id, batch_of(b"new")))
    assert await subscribed(node, start=len(VALUES)) == [b"new"]
    assert not workers.jobs


async def test_a_read_continues_in_the_file_that_has_replaced_its_own(node, log, workers):
    read = await waiting(workers, subscribed(node))
    old = log.segments.all[0]
    log.sealer.request_refresh(0)
    seal(log)
    workers.may_run.set()
    assert await read == VALUES
    assert old not in log.segments.all


async def test_records_that_are_deleted_during_a_read_are_out_of_range(node, log, workers):
    read = await waiting(workers, fetch_error(node))
    log.delete_before(len(VALUES))
    workers.may_run.set()
    assert await read == Reason.OFFSET_OUT_OF_RANGE
    assert log.failure is None


async def test_a_client_does_not_notice_that_a_worker_exited(node, workers):
    workers.failures = [EXITED] * 2
    assert await subscribed(node) == VALUES


@pytest.mark.parametrize(
    "failures",
    [
        [EXITED] * 3,
        [Failed(FailureKind.IO, "file", "Cannot allocate memory", errno.ENOMEM)],
        [Failed(FailureKind.NEWER_FORMAT, "file", "a newer version wrote it")],
    ],
    ids=["workers keep exiting", "no memory", "newer format"],
)
async def test_a_failure_other_than_corruption_leaves_the_log_online(node, workers, failures):
    workers.failures = list(failures)
    assert await fetch_error(node) == Reason.STORAGE_ERROR
    assert await fetch_error(node) is None


@pytest.mark.slow
@pytest.mark.parametrize("finder", ["consumer", "scrub", "search"])
@pytest.mark.parametrize("spoil", [flip_a_bit, Path.unlink])
@pytest.mark.parametrize("file", ["parquet", "outline"])
async def test_a_corrupt_or_missing_file_takes_the_log_offline(node, log, file, spoil, finder):
    path = getattr(log.segments.all[0].sealed_paths, file)
    log.segments.all[0].store.retire()
    spoil(Path(path))
    if finder == "consumer":
        assert await fetch_error(node) == Reason.LOG_DAMAGED
    elif finder == "scrub":
        await Scrub(node.app.replicas).go_over_all()
    else:
        with pytest.raises(ServiceError, match="corrupt"):
            await node.app.replicas.reader.verify(node.replica("logs"), 0, 1)
    assert isinstance(log.failure, LogDamagedError)
    assert log.failure.path == path
    await until(lambda: any(sent.HasField("report_damaged_logs") for sent in node.view.executed))


@pytest.mark.parametrize("spoil", [flip_a_bit, Path.unlink, Path.touch])
async def test_the_scrub_has_an_unusable_search_index_rebuilt(node, log, spoil):
    segment = log.segments.all[0]
    spoil(Path(segment.search_index_path))
    await Scrub(node.app.replicas).go_over_all()
    assert log.failure is None
    assert segment.needs_refresh == (spoil is not Path.touch)


async def test_flow_control_counts_the_size_of_the_rebuilt_batches(node, log):
    readable = node.app.replicas.reader.readable_bytes(node.replica("logs"), READ_COMMITTED, 0)
    assert readable == pytest.approx(sum(map(len, VALUES)), rel=0.1)


async def test_the_age_of_a_sealed_record_is_known(node, log):
    appended_ms = await node.app.replicas.reader.find_append_time(node.replica("logs"), 7)
    assert appended_ms == log.segments.all[0].load_first_append_ms()


async def test_an_idle_broker_keeps_no_rebuilt_batches(node, log, monkeypatch):
    monkeypatch.setattr(span_filler, "_UNUSED_S", 0.01)
    assert await subscribed(node) == VALUES
    await until(lambda: log.directory.filled.size_bytes == 0)


async def test_a_read_frees_its_result_and_spans_without_a_garbage_collection(
    node, log, monkeypatch
):
    await produce(node, produce_request(node.replica("logs").state.topic_id, batch_of(VALUES[0])))
    log.flush()
    seal(log, now_ms=node.app.replicas.context.clock.wall_ms())

    def read_both():
        return {log.read(offset, 1, len(VALUES) + 1) for offset in (0, len(VALUES))}

    spans, add = weakref.WeakSet(), log.directory.filled.add
    monkeypatch.setattr(log.directory.filled, "add", lambda span: (spans.add(span), add(span)))
    gc.disable()
    try:
        read = node.app.replicas.reader.read_on_pool(node.replica("logs"), 0, read_both, len)
        result = weakref.ref(await read)
        assert len(spans) == 2
        log.directory.filled.clear()
        await until(lambda: not spans and result() is None)
    finally:
        gc.enable()
