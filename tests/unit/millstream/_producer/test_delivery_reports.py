"""No public call of a producer drops a record, or the report of its failure, without notice."""

import asyncio
import threading
from collections.abc import Iterator
from functools import partial
from typing import Any

import pytest

from millstream import (
    AsyncProducer,
    Consumer,
    Producer,
    PurgedError,
    TopicPartition,
    UnknownPartitionError,
)
from millstream.compat import confluent
from millstream.testing import Cluster
from tests.fakes.broker import FakeCluster, Fault
from tests.waiting import LIMIT_S, until, wait_until


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with FakeCluster() as running:
        running.create_topic("t")
        yield running


def hold_responses(cluster: FakeCluster) -> threading.Event:
    """Let the broker append batches, but respond only when the returned event is set."""
    cluster.always = Fault(append=True, hold=threading.Event())
    return cluster.always.hold


# ---- arguments


def test_send_many_sends_the_values_of_a_generator(cluster):
    with Producer(bootstrap_servers=cluster.bootstrap) as producer:
        producer.send_many("t", (b"%d" % number for number in range(2))).result(LIMIT_S)
    assert cluster.values("t") == [b"0", b"1"]


def test_send_many_raises_the_stop_iteration_of_a_serializer(cluster):
    with (
        Producer(bootstrap_servers=cluster.bootstrap, value_serializer=next) as producer,
        pytest.raises(StopIteration),
    ):
        producer.send_many("t", [iter([b"a"]), iter([]), iter([b"c"])])


@pytest.mark.parametrize("delay", [None, 0])
@pytest.mark.parametrize("is_blocking", [False, True])
async def test_a_send_that_waits_for_memory_keeps_headers_from_an_iterator(
    cluster, is_blocking, delay
):
    respond = hold_responses(cluster)
    options = {"bootstrap_servers": cluster.bootstrap, "buffer_memory": 16_384, "batch_size": 1_024}
    producer = Producer(**options) if is_blocking else AsyncProducer(**options)

    async def call(method: Any, *arguments: Any) -> Any:
        return await (asyncio.to_thread(method, *arguments) if is_blocking else method(*arguments))

    if not is_blocking:
        await producer.start()
    await call(producer.send, "t", bytes(16_384))
    send = partial(producer.send, headers=iter([("name", b"1")]), delay=delay)
    waiting = asyncio.create_task(call(send, "t", b"v"))
    await until(lambda: producer._dispatcher.memory_waiters)
    respond.set()
    await waiting
    await call(producer.close)
    assert cluster.log("t").records[1].headers == (("name", b"1"),)


@pytest.mark.parametrize("method", ["send", "produce", "send_many"])
def test_a_first_send_succeeds_if_another_thread_finds_the_topic_meanwhile(
    cluster, monkeypatch, method
):
    with Producer(bootstrap_servers=cluster.bootstrap, max_block_ms=2_000) as producer:
        misses = iter(range(2 if method == "send" else 1, 0, -1))
        queues_of = producer._accumulator.queues_of

        def find_after_the_last_miss(topic: str) -> Any:
            found = queues_of(topic)
            if next(misses, 0) == 1:
                producer.partitions_for(topic)
            return found

        monkeypatch.setattr(producer._accumulator, "queues_of", find_after_the_last_miss)
        getattr(producer, method)("t", [b"v"] if method == "send_many" else b"v")
    assert cluster.values("t") == [b"v"]


@pytest.mark.parametrize(
    ("kind", "method"),
    [
        *((Producer, method) for method in ("send", "produce", "send_many")),
        *((AsyncProducer, method) for method in ("send", "send_many")),
    ],
)
async def test_a_send_finds_a_partition_that_the_watch_has_not_reported_yet(
    cluster, monkeypatch, kind, method
):
    producer = kind(bootstrap_servers=cluster.bootstrap)

    async def call(name: str, *arguments: Any, **options: Any) -> Any:
        run = partial(getattr(producer, name), *arguments, **options)
        return await (asyncio.to_thread(run) if kind is Producer else run())

    if kind is AsyncProducer:
        await producer.start()
    await call("partitions_for", "t")
    value = [b"v"] if method == "send_many" else b"v"
    with monkeypatch.context() as silent:
        silent.setattr(cluster, "bump", lambda: None)
        cluster.add_partitions("t", 2)
    asyncio.get_running_loop().call_later(0.05, cluster.bump)
    try:
        await call(method, "t", value, partition=1)
        with pytest.raises(UnknownPartitionError, match="0 to 1, not 2"):
            await call(method, "t", value, partition=2)
    finally:
        await call("close")
    assert cluster.values("t", 1) == [b"v"]


# ---- results


@pytest.mark.parametrize("cause", ["purge", pytest.param("timeout", marks=pytest.mark.slow)])
def test_flush_reports_a_record_that_fails_while_its_request_is_in_flight(cluster, cause):
    cluster.move_leader("t", 0, None)
    respond, errors = hold_responses(cluster), []
    limits = {"request_timeout_ms": 1_900, "delivery_timeout_ms": 2_000}
    with Producer(bootstrap_servers=cluster.bootstrap, **limits) as producer:
        producer.produce("t", b"v", on_delivery=lambda error, _: errors.append(error))
        if cause == "timeout":
            producer.flush(1)
        cluster.move_leader("t", 0, 1)
        if cause == "purge":
            wait_until(lambda: cluster.values("t") or producer.poll())
            producer.purge()
        assert (producer.flush(), len(errors)) == (0, 1)
        respond.set()
        producer.send_and_wait("t", b"next")
        assert (producer.flush(), len(errors)) == (0, 1)


def test_the_pending_callback_of_a_purged_request_does_not_keep_its_records(cluster):
    respond = hold_responses(cluster)
    with Producer(bootstrap_servers=cluster.bootstrap) as producer:
        producer.produce("t", b"v", on_delivery=lambda *_: None)
        wait_until(lambda: cluster.values("t"))
        producer.purge()
        respond.set()
        assert [due.batch.payload for due in producer._due] == [b""]


def test_a_callback_that_raises_stop_iteration_does_not_skip_the_others(cluster, caplog):
    offsets = []

    def on_delivery(_, metadata):
        offsets.append(metadata.offset)
        if metadata.offset == 0:
            raise StopIteration

    with Producer(bootstrap_servers=cluster.bootstrap, linger_ms=60_000) as producer:
        for _ in range(3):
            producer.produce("t", b"v", on_delivery=on_delivery)
    assert offsets == [0, 1, 2]
    assert "StopIteration" in caplog.text


async def test_a_callback_that_raises_a_cancellation_does_not_skip_the_others(cluster):
    offsets, cancelled = [], asyncio.get_running_loop().create_future()
    cancelled.cancel()

    def on_delivery(_, metadata):
        offsets.append(metadata.offset)
        cancelled.result()

    async with AsyncProducer(bootstrap_servers=cluster.bootstrap) as producer:
        await producer.partitions_for("t")
        for _ in range(3):
            producer.send_nowait("t", b"v", on_delivery=on_delivery)
    assert offsets == [0, 1, 2]


async def test_a_callback_that_purges_is_called_once_for_each_record(cluster):
    cluster.move_leader("t", 0, None)
    errors = []

    def on_delivery(error, _):
        errors.append(error.code)
        producer.purge()

    async with AsyncProducer(bootstrap_servers=cluster.bootstrap, batch_size=1) as producer:
        await producer.partitions_for("t")
        for _ in range(2):
            producer.send_nowait("t", b"v", on_delivery=on_delivery)
        cluster.delete_topic("t")
        await producer.flush()
    assert errors == ["UNKNOWN_TOPIC", "PURGED"]


@pytest.mark.parametrize("method", ["poll", "flush", "close"])
def test_confluent_s_producer_raises_the_exception_of_a_callback(cluster, method):
    cluster.always = Fault(reason="CORRUPT_BATCH")

    def on_delivery(error, _):
        raise confluent.KafkaException(error)

    with confluent.Producer({"bootstrap.servers": cluster.bootstrap}) as producer:
        producer.produce("t", b"v", on_delivery=on_delivery)
        with pytest.raises(confluent.KafkaException, match="CORRUPT_BATCH"):
            getattr(producer, method)(LIMIT_S)


# ---- closing


async def test_a_second_task_that_closes_waits_for_the_records(cluster):
    respond = hold_responses(cluster)
    async with AsyncProducer(bootstrap_servers=cluster.bootstrap) as producer:
        receipt = await producer.send("t", b"v")
        first = asyncio.create_task(producer.close())
        await until(lambda: cluster.values("t"))
        asyncio.get_running_loop().call_soon(respond.set)
    assert receipt.done()
    await first


def test_a_second_thread_that_closes_waits_for_the_records(cluster):
    respond = hold_responses(cluster)
    with Producer(bootstrap_servers=cluster.bootstrap) as producer:
        receipt = producer.send("t", b"v")
        first = threading.Thread(target=producer.close)
        first.start()
        wait_until(lambda: producer._dispatcher.closed)
        threading.Timer(0.05, respond.set).start()
    assert receipt.done()
    first.join()


def test_a_second_close_with_a_timeout_fails_the_records(cluster):
    respond = hold_responses(cluster)
    producer = Producer(bootstrap_servers=cluster.bootstrap)
    receipt = producer.send("t", b"v")
    receipt.add_done_callback(lambda done: done.exception())
    first = threading.Thread(target=producer.close)
    first.start()
    wait_until(lambda: producer._dispatcher.closed)
    producer.close(0)
    is_done = receipt.done()
    respond.set()
    first.join()
    assert is_done
    assert isinstance(receipt.exception(), PurgedError)


@pytest.mark.slow
def test_closing_loses_no_record_that_was_sent_without_acknowledgements():
    with Cluster() as running:
        servers, place = running.bootstrap_servers, TopicPartition("t", 0)
        with Producer(bootstrap_servers=servers) as producer:
            producer.send("t", b"waits until the new partition has a leader", partition=0)
        with Producer(bootstrap_servers=servers, acks=0) as producer:
            producer.send_many("t", [bytes(1_000)] * 3_000, partition=0)
        with Consumer(bootstrap_servers=servers) as consumer:
            wait_until(lambda: consumer.end_offsets([place]) == {place: 3_001})


def test_an_exiting_program_waits_until_the_broker_has_read_records_without_acknowledgements(
    cluster,
):
    with Producer(bootstrap_servers=cluster.bootstrap, acks=0) as producer:
        producer.send_many("t", [bytes(1_000)] * 1_000)
        producer.flush()
        producer.on_exit()
        assert len(cluster.values("t")) == 1_000
        producer.send("t", b"from a later exit handler")
    assert len(cluster.values("t")) == 1_001
