"""A transaction with a failed send cannot commit, even if the application catches the error."""

import asyncio
import threading
from collections.abc import Iterator
from contextlib import suppress

import pytest

from millstream import (
    Admin,
    AsyncProducer,
    InvalidRequestError,
    InvalidTransactionStateError,
    MillstreamError,
    RecordTooLargeError,
    TransactionAbortedError,
    UnknownPartitionError,
)
from millstream.compat import confluent
from millstream.testing import Cluster
from tests.fakes.transaction_world import World

pytestmark = pytest.mark.slow
HUGE = bytes(2_000_000)


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster() as running:
        yield running


@pytest.fixture
def world(cluster: Cluster) -> Iterator[World]:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        yield World(cluster, admin)


# A value, further arguments, and the error of the commit.
FAULTS = [
    (HUGE, {}, RecordTooLargeError),
    ("the serializer rejects text", {}, InvalidRequestError),
    (b"v", {"partition": 9}, UnknownPartitionError),
    (b"v", {"headers": 7}, InvalidRequestError),
]


@pytest.mark.parametrize("method", ["send", "produce", "send_many"])
def test_a_caught_error_fails_only_its_own_transaction(world, method):
    with world.producer(value_serializer=bytes) as producer:
        for value, options, kind in FAULTS:
            producer.begin_transaction()
            producer.send(world.sink, b"before")
            with suppress(MillstreamError, TypeError):
                given = [value] if method == "send_many" else value
                getattr(producer, method)(world.sink, given, **options)
            producer.send(world.sink, b"after")
            with pytest.raises(kind, match="a send of the transaction has failed") as raised:
                producer.commit_transaction()
            assert raised.value.abortable
            producer.abort_transaction()
        with pytest.raises(InvalidTransactionStateError):
            producer.send(world.sink, b"between transactions")
        with producer.transaction():
            producer.send(world.sink, b"next")
    assert world.output() == [b"next"]


@pytest.mark.parametrize("method", ["send", "send_nowait", "send_many"])
async def test_a_caught_error_fails_an_async_transaction(world, method):
    async with world.producer(AsyncProducer, value_serializer=bytes) as producer:
        for value, options, kind in FAULTS:
            await producer.begin_transaction()
            await producer.send(world.sink, b"before")
            with suppress(MillstreamError, TypeError):
                given = [value] if method == "send_many" else value
                await getattr(producer, method)(world.sink, given, **options)
            with pytest.raises(kind, match="a send of the transaction has failed"):
                await producer.commit_transaction()
            await producer.abort_transaction()
    assert world.output() == []


async def test_a_cancelled_send_fails_its_transaction(world):
    async with world.producer(AsyncProducer) as producer:
        await producer.begin_transaction()
        waiting = asyncio.create_task(producer.send(world.sink, b"waits for the metadata"))
        await asyncio.sleep(0)
        waiting.cancel()
        await producer.send(world.sink, b"other")
        with pytest.raises(TransactionAbortedError, match="interrupted"):
            await producer.commit_transaction()
        await producer.abort_transaction()
    assert world.output() == []


def test_a_flush_raises_a_transaction_s_failure_until_the_commit_or_abort(world):
    with world.producer() as producer:
        for end in producer.flush, producer.commit_transaction, None:
            producer.begin_transaction()
            producer.send(world.sink, bytes(30_000))
            if end is not None:
                with pytest.raises(RecordTooLargeError):
                    end()
            producer.abort_transaction()
            assert producer.flush() == 0


def test_process_passes_a_record_to_on_error_if_its_handler_hides_a_failed_send(world):
    world.feed(b"a", b"huge", b"c")
    done, stop = [], threading.Event()

    def handle(record):
        producer.send(world.sink, record.value)
        with suppress(RecordTooLargeError):
            producer.send(world.sink, HUGE if record.value == b"huge" else b"small")

    def on_error(_, error):
        producer.send(world.sink, error.code)

    def on_commit(records):
        done.extend(records)
        if len(done) == 3:
            stop.set()

    with world.producer() as producer, world.consumer() as consumer:
        producer.process(consumer, handle, on_error=on_error, on_commit=on_commit, stop=stop)
    assert world.output() == [b"RECORD_TOO_LARGE", b"a", b"c", b"small", b"small"]


def test_confluent_s_producer_commits_after_a_failed_produce(world):
    settings = {"bootstrap.servers": world.servers, "transactional.id": world.id}
    with confluent.Producer(settings) as producer:
        producer.begin_transaction()
        with pytest.raises(confluent.KafkaException):
            producer.produce(world.sink, HUGE)
        producer.produce(world.sink, b"small")
        producer.commit_transaction()
    assert world.output() == [b"small"]
