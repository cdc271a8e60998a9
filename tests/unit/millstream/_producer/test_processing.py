"""``Producer.process`` neither loses nor duplicates records."""

import itertools
import json
import threading
import time
from collections.abc import Iterator
from types import SimpleNamespace

import pytest

from millstream import (
    Admin,
    AsyncConsumer,
    AsyncProducer,
    ClientClosedError,
    InvalidTransactionStateError,
    NewTopic,
    Producer,
    ProducerFencedError,
    RecordTooLargeError,
    TopicPartition,
    TransactionAbortedError,
)
from millstream.testing import Cluster
from tests.fakes.transaction_world import World, values

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster() as running:
        yield running


@pytest.fixture
def world(cluster: Cluster) -> Iterator[World]:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        yield World(cluster, admin)


DIGITS = [b"%d" % number for number in range(8)]


class Until:
    """Stops ``process`` after a number of committed records."""

    def __init__(self, count):
        self.count, self.commits = count, []

    def is_set(self):
        return sum(map(len, self.commits)) >= self.count

    @property
    def options(self):
        return {"stop": self, "on_commit": self.commits.append}


def test_a_failing_record_becomes_a_dead_letter_and_its_partial_output_is_dropped(world):
    world.feed(b"1", b"2", b"bad", b"flaky", b"5", b"worse")
    calls, until = [], Until(6)

    def handle(record):
        calls.append(record.value)
        producer.send_and_wait(world.sink, record.value)
        if record.value != b"flaky" or calls.count(b"flaky") < 3:
            int(record.value)

    def on_error(record, error):
        producer.send(world.sink, type(error).__name__.encode() + b" " + record.value)

    with world.producer(retry_backoff_ms=1) as producer, world.consumer() as consumer:
        producer.process(consumer, handle, on_error=on_error, **until.options)
    assert world.output() == [b"1", b"2", b"5", b"ValueError bad", b"ValueError worse", b"flaky"]
    assert calls.count(b"bad") == calls.count(b"worse") == 3
    assert world.uncommitted() == []


@pytest.mark.parametrize("on_error", [None, lambda record, error: float(record.value)])
def test_processing_stops_at_a_record_that_cannot_be_handled(world, on_error):
    world.feed(b"1", b"2", b"bad", b"4", b"5")
    with (
        world.producer(retry_backoff_ms=1) as producer,
        world.consumer() as consumer,
        pytest.raises(ValueError, match=f"offset 1 of {world.source}-0"),
    ):
        producer.process(
            consumer,
            lambda record: producer.send(world.sink, b"%d" % int(record.value)),
            on_error=on_error,
        )
    assert b"1" in world.output()
    assert sorted(world.output() + world.uncommitted()) == [b"1", b"2", b"4", b"5", b"bad"]


async def test_errors_of_deserializers_and_rejected_output_reach_on_error(world):
    world.feed(b"1", b"{", b"30000", b"2", b"3")
    errors, until = {}, Until(5)

    async def handle(record):
        await producer.send(world.sink, b"x" * record.value)

    async def on_error(record, error):
        errors[record.value] = type(error)

    async with (
        world.producer(AsyncProducer, retry_backoff_ms=1) as producer,
        world.consumer(AsyncConsumer, value_deserializer=json.loads) as consumer,
    ):
        await producer.process(consumer, handle, on_error=on_error, **until.options)
        world.feed(b"[]")
        assert (await consumer.getone()).value == []
    assert errors == {b"{": json.JSONDecodeError, 30_000: RecordTooLargeError}
    assert world.output() == [b"x", b"xx", b"xxx"]


def test_a_handler_that_always_exceeds_the_timeout_is_not_retried_forever(world):
    world.feed(b"slow")

    def handle(record):
        producer.send_and_wait(world.sink, record.value)
        time.sleep(0.3)
        world.wait_for_state("complete_abort")

    with (
        world.producer(transaction_timeout_ms=300) as producer,
        world.consumer() as consumer,
        pytest.raises(TransactionAbortedError, match="the handler took"),
    ):
        producer.process(consumer, handle, max_attempts=1)
    assert world.uncommitted() == [b"slow"]


def test_an_abort_is_not_the_fault_of_a_record_even_if_the_handler_wraps_the_error(world):
    world.feed(b"a")
    calls = itertools.count()

    def handle(record):
        producer.send_and_wait(world.sink, record.value)
        if next(calls) < 2:
            world.admin.abort_transaction(world.id)
            world.wait_for_state("complete_abort")
            raise RuntimeError(producer.send(world.sink, b"late").exception())

    with world.producer(retry_backoff_ms=1) as producer, world.consumer() as consumer:
        producer.process(consumer, handle, max_attempts=1, **Until(1).options)
    assert world.output() == [b"a"]


def test_stopping_commits_only_the_handled_records(world):
    world.feed(*DIGITS)
    stop = threading.Event()

    def handle(record):
        producer.send(world.sink, record.value)
        stop.set()

    with world.producer() as producer, world.consumer() as consumer:
        producer.process(consumer, handle, stop=stop)
    assert len(world.output()) == 1
    assert sorted(world.output() + world.uncommitted()) == DIGITS


@pytest.mark.parametrize("cause", ["close", "interrupt"])
def test_processing_that_stops_between_a_poll_and_its_transaction_skips_no_record(
    world, monkeypatch, cause
):
    world.feed(b"1", b"2")

    def handle(record):
        producer.send(world.sink, record.value)

    def interrupt():
        raise KeyboardInterrupt

    def poll_and_stop(*arguments):
        if records := poll(*arguments):
            monkeypatch.undo()
            if cause == "interrupt":
                monkeypatch.setattr(producer, "begin_transaction", interrupt)
            else:
                producer.close()
        return records

    with world.consumer() as consumer:
        poll = consumer._begin_block
        monkeypatch.setattr(consumer, "_begin_block", poll_and_stop)
        with world.producer() as producer, pytest.raises((ClientClosedError, KeyboardInterrupt)):
            producer.process(consumer, handle)
        world.feed(b"3", b"4")
        done = []
        stop = SimpleNamespace(is_set=lambda: {b"3", b"4"} <= set(values(done)))
        with world.producer() as producer:
            producer.process(consumer, handle, stop=stop, on_commit=done.extend)
    assert world.output() == [b"1", b"2", b"3", b"4"]


def test_a_fenced_processor_stops_without_a_dead_letter(world):
    world.feed(b"a")

    def handle(record):
        successor.init_transactions()
        producer.send_and_wait(world.sink, record.value)

    with (
        world.producer() as producer,
        world.producer() as successor,
        world.consumer() as consumer,
        pytest.raises(ProducerFencedError),
    ):
        producer.process(
            consumer, handle, on_error=lambda *_: pytest.fail("called"), max_attempts=1
        )


async def test_a_handler_whose_code_would_not_run_is_rejected(world):
    async def asynchronous(record):
        pass

    def generator(record):
        yield record

    world.feed(b"a")
    with world.producer() as producer, world.consumer() as consumer:
        for handler in (asynchronous, generator):
            with pytest.raises(TypeError, match=r"producer\.send"):
                producer.process(consumer, handler, on_error=print)
    async with world.producer(AsyncProducer) as producer, world.consumer(AsyncConsumer) as consumer:
        with pytest.raises(TypeError, match="async functions"):
            await producer.process(consumer, print)
        with pytest.raises(TypeError, match=r"cannot call handler\(record\)"):
            await producer.process(consumer, lambda record, producer: None, on_error=print)
        forgotten = []

        async def without_await(record):
            forgotten.append(producer.send(world.sink, record.value))

        with pytest.raises(TypeError, match="must await"):
            await producer.process(consumer, without_await)
        forgotten[0].close()
    assert world.uncommitted() == [b"a"]


@pytest.mark.parametrize("mode", ["subscribe", "pattern", "assign"])
def test_processing_continues_after_an_input_topic_is_deleted(world, mode):
    doomed, stop = f"{world.source}.doomed", threading.Event()
    world.admin.create_topics([NewTopic(doomed, 1)])
    with Producer(bootstrap_servers=world.servers) as source:
        source.send(doomed, b"doomed")

    def handle(record):
        producer.send(world.sink, record.value)
        if record.topic == doomed:
            world.admin.delete_topics([doomed])
            world.feed(b"a")

    def on_commit(records):
        if b"a" in values(records):
            stop.set()

    with world.producer() as producer, world.consumer() as consumer:
        consumer.unsubscribe()
        if mode == "assign":
            consumer.assign([TopicPartition(doomed, 0), TopicPartition(world.source, 0)])
        elif mode == "pattern":
            consumer.subscribe(pattern=f"{world.source}.*")
        else:
            consumer.subscribe([doomed, world.source])
        producer.process(consumer, handle, on_commit=on_commit, stop=stop)
    assert world.output().count(b"a") == 1


def test_processing_refuses_to_commit_records_that_the_program_has_polled_before(world):
    world.feed(b"a", b"b")
    with world.producer() as producer, world.consumer() as consumer:
        consumer.getone()
        with pytest.raises(InvalidTransactionStateError, match="not committed"):
            producer.process(consumer, print)
    assert world.uncommitted() == [b"a", b"b"]
