"""``flush`` and ``close`` raise the failures that the application has not received otherwise."""

import asyncio
import concurrent.futures
import os
import threading
from collections.abc import Iterator
from contextlib import closing, suppress

import pytest

from millstream import (
    AsyncProducer,
    CorruptBatchError,
    Producer,
    PurgedError,
    RecordTooLargeError,
    TimedOutError,
)
from millstream._client.exit_timeout import exit_timeout
from millstream.compat import confluent
from tests.fakes.broker import FakeCluster, Fault
from tests.waiting import LIMIT_S, until, wait_until


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    """A cluster that rejects every batch."""
    with FakeCluster() as running:
        running.create_topic("t")
        running.always = Fault(reason="CORRUPT_BATCH")
        yield running


def lingering[P](cluster: FakeCluster, kind: type[P] = Producer) -> P:
    """Return a producer that puts all records before a flush into one batch."""
    return kind(bootstrap_servers=cluster.bootstrap, linger_ms=60_000)


def test_the_end_of_a_block_raises_the_first_failure_after_it_has_closed_the_producer(cluster):
    with (  # noqa: PT012
        pytest.raises(CorruptBatchError, match="3 records failed, the first for topic 't'"),
        lingering(cluster) as producer,
    ):
        producer.send("t", b"sent")
        producer.produce("t", b"produced")
        producer.send_many("t", [b"one of many"])
    assert not producer._thread.is_running
    producer.close()


async def test_the_end_of_an_async_block_raises_the_first_failure(cluster):
    with pytest.raises(CorruptBatchError, match="3 records failed"):  # noqa: PT012
        async with lingering(cluster, AsyncProducer) as producer:
            await producer.send("t", b"sent")
            producer.send_nowait("t", b"without waiting")
            await producer.send_many("t", [b"one of many"])
    await producer.close()


def test_a_flush_raises_each_failure_once_and_its_receipt_keeps_the_error(cluster):
    with lingering(cluster) as producer:
        receipt = producer.send("t", b"v")
        with pytest.raises(CorruptBatchError, match="1 record failed"):
            producer.flush()
        assert producer.flush() == 0
    assert isinstance(receipt.exception(), CorruptBatchError)


READERS = {
    "exception": lambda producer: producer.send("t").exception(),
    "future": lambda producer: producer.send("t").future().exception(),
    "done callback": lambda producer: producer.send("t").add_done_callback(lambda r: r.exception()),
    "delivery callback": lambda producer: producer.produce("t", on_delivery=lambda *_: None),
    "result": lambda producer: producer.send("t").result(),
    "future result": lambda producer: producer.send("t").future().result(),
    "many": lambda producer: producer.send_many("t", [b"a", b"b"]).result(),
}


@pytest.mark.parametrize("reader", READERS)
def test_a_flush_raises_only_the_unreported_records_of_a_batch(cluster, reader):
    with Producer(bootstrap_servers=cluster.bootstrap, linger_ms=50) as producer:
        producer.send("t", b"unchecked")
        with suppress(CorruptBatchError):
            READERS[reader](producer)
        with pytest.raises(CorruptBatchError, match="1 record failed"):
            producer.flush()


def test_a_future_or_done_callback_that_never_reads_the_error_does_not_report_it(cluster):
    with Producer(bootstrap_servers=cluster.bootstrap) as producer:
        producer.send("t").add_done_callback(lambda _: None)
        concurrent.futures.wait([producer.send("t").future()])
        with pytest.raises(CorruptBatchError, match="2 records failed"):
            producer.flush()


def test_a_flush_leaves_a_failure_to_the_thread_that_waits_for_it(cluster):
    with lingering(cluster) as producer, concurrent.futures.ThreadPoolExecutor() as pool:
        receipt, may_continue = producer.send("t"), threading.Event()
        waiting = pool.submit(receipt.exception)
        wait_until(lambda: receipt.batch.waiters)
        wake = receipt.batch.waiters.pop()
        receipt.batch.add_waiter(
            lambda batch: pool.submit(lambda: may_continue.wait() and wake(batch))
        )
        try:
            producer.flush()
        finally:
            may_continue.set()
        assert isinstance(waiting.result(), CorruptBatchError)


def test_a_wait_that_has_timed_out_does_not_report_the_failure(cluster):
    with lingering(cluster) as producer:
        for receipt in producer.send("t"), producer.send_many("t", [b"a", b"b"]):
            with pytest.raises(TimedOutError):
                receipt.result(0)
        with pytest.raises(CorruptBatchError, match="3 records failed"):
            producer.flush()


async def test_only_tasks_that_still_wait_count_as_reports(cluster):
    async with lingering(cluster, AsyncProducer) as producer:
        receipts = [await producer.send("t"), await producer.send_many("t", [b"a", b"b"])]
        receipts += [await producer.send("t"), await producer.send_many("t", [b"a", b"b", b"c"])]
        tasks = list(map(asyncio.ensure_future, receipts))
        await until(lambda: len(receipts[0].batch.waiters) == 4)
        for task in tasks[2:]:
            task.cancel()
        with pytest.raises(CorruptBatchError, match="4 records failed"):
            await producer.flush()
        errors = await asyncio.gather(*tasks[:2], return_exceptions=True)
    assert list(map(type, errors)) == [CorruptBatchError] * 2


def test_only_the_failed_part_of_a_split_batch_counts(cluster):
    cluster.always = None
    too_large = Fault(reason="RECORD_TOO_LARGE")
    cluster.script("t", 0, too_large, Fault(append=True), too_large)
    with lingering(cluster) as producer:
        producer.send_many("t", [b"fits", b"too large"])
        with pytest.raises(RecordTooLargeError, match="1 record failed"):
            producer.flush()
    assert cluster.values("t") == [b"fits"]


def test_close_raises_for_the_records_that_it_drops_but_not_for_purged_ones(cluster):
    cluster.move_leader("t", 0, None)
    producer = lingering(cluster)
    producer.send("t", b"purged")
    producer.purge()
    producer.send("t", b"dropped")
    with pytest.raises(PurgedError, match="1 record failed"):
        producer.close(0)


@pytest.mark.parametrize("block", [lambda producer: producer, closing])
def test_closing_adds_its_failure_to_an_exception_that_is_leaving(cluster, caplog, block):
    with pytest.raises(KeyError) as raised, block(lingering(cluster)) as producer:  # noqa: PT012
        producer.send("t")
        raise KeyError
    assert "1 record failed" in raised.value.__notes__[0]
    assert "while closing the producer: CORRUPT_BATCH" in caplog.text


@pytest.mark.parametrize("block", [lambda producer: producer, closing])
@pytest.mark.parametrize("ending", [SystemExit(), SystemExit(0), GeneratorExit()], ids=repr)
def test_a_successful_exit_does_not_hide_a_failure(cluster, block, ending):
    with pytest.raises(CorruptBatchError), block(lingering(cluster)) as producer:  # noqa: PT012
        producer.send("t")
        raise ending


@pytest.mark.parametrize(
    ("ending", "waits"),
    [
        (SystemExit(0), True),
        (SystemExit(1), True),
        (GeneratorExit(), True),
        (KeyboardInterrupt(), False),
    ],
    ids=repr,
)
def test_only_an_interrupt_limits_the_wait_at_the_end_of_a_block(ending, waits):
    assert (exit_timeout(ending) is None) == waits


async def test_an_async_close_in_a_finally_clause_keeps_the_exception(cluster):
    producer = lingering(cluster, AsyncProducer)
    with pytest.raises(KeyError, match="1 record failed"):  # noqa: PT012
        try:
            await producer.start()
            await producer.send("t")
            raise KeyError
        finally:
            await producer.close()


def test_a_producer_that_is_created_in_an_except_clause_raises_its_failure(cluster):
    try:
        raise KeyError
    except KeyError:
        producer = lingering(cluster)
        producer.send("t")
        with pytest.raises(CorruptBatchError):
            producer.close()


def test_failures_without_a_flush_are_logged_once_and_take_limited_memory(cluster, caplog):
    with Producer(bootstrap_servers=cluster.bootstrap, batch_size=1) as producer:
        kept = producer.send("t")
        for _ in range(300):
            producer.send("t")
            producer.send("t").exception()
        assert len(producer._core.unreported) < 100
        assert caplog.text.count("records for t were not delivered") == 1
        kept.exception()
        with pytest.raises(CorruptBatchError, match="300 records failed"):
            producer.flush()


def test_an_open_producer_logs_its_failures_at_exit(cluster, caplog):
    with lingering(cluster) as producer:
        producer.send("t")
        producer.on_exit()
    assert "exiting with an unreported failure: CORRUPT_BATCH: 1 record failed" in caplog.text


@pytest.mark.filterwarnings("ignore:.*use of fork")
def test_a_forked_child_does_not_raise_its_parent_s_failures(cluster):
    with Producer(bootstrap_servers=cluster.bootstrap) as producer:
        receipt = producer.send("t")
        wait_until(receipt.done)
        if not (child := os.fork()):
            os._exit(producer._core.unreported.take() is not None)
        assert os.waitpid(child, 0)[1] == 0
        assert receipt.exception()


def test_confluent_s_producer_reports_failures_only_to_callbacks(cluster):
    with confluent.Producer({"bootstrap.servers": cluster.bootstrap}) as producer:
        producer.produce("t", b"before the flush")
        assert producer.flush(LIMIT_S) == 0
        producer.produce("t", b"before the close")
