"""``with producer.transaction(consumer)`` commits exactly the records that it has polled."""

import asyncio
import json
from contextlib import suppress

import pytest

from millstream import (
    Admin,
    AsyncConsumer,
    AsyncProducer,
    ClientClosedError,
    InvalidRequestError,
    InvalidTransactionStateError,
    TimedOutError,
    TopicPartition,
    TransactionAbortedError,
)
from millstream.testing import Cluster
from tests.fakes.transaction_world import LIMIT_S, World, copy, offsets_after, values
from tests.waiting import wait_until

pytestmark = pytest.mark.slow
DIGITS = [b"%d" % number for number in range(8)]
NEW_FORM = r"with producer\.transaction\(consumer\) as records"


@pytest.fixture(scope="module")
def cluster():
    with Cluster() as running:
        yield running


@pytest.fixture
def world(cluster):
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        yield World(cluster, admin)


@pytest.fixture
def producer(world):
    with world.producer() as producer:
        yield producer


@pytest.fixture
def consumer(world):
    with world.consumer() as consumer:
        yield consumer


def fill(world, *sent):
    """Write one batch to the source's first partition, so that one poll can return all of it."""
    with world.producer(transactional_id="", linger_ms=60_000) as source:
        source.send_many(world.source, sent, partition=0)
    return TopicPartition(world.source, 0)


def left_by(world, consumer):
    consumer.close()
    return world.output(), world.uncommitted()


def test_a_block_commits_its_poll_and_no_buffered_record(world, producer, consumer):
    fill(world, *DIGITS)
    with producer.transaction(consumer, max_records=3) as records:
        assert type(records) is type(iter([]))
        copy(world, producer, sorted(records, reverse=True))
    assert left_by(world, consumer) == (DIGITS[:3], DIGITS[3:])


def test_max_records_replaces_max_poll_records(world, producer):
    fill(world, *DIGITS)
    with world.consumer(max_poll_records=2) as consumer:
        for limit, count in ((None, 2), (5, 5), (5, 1)):
            with producer.transaction(consumer, max_records=limit) as records:
                assert len(list(records)) == count


def test_a_block_has_no_records_after_its_timeout(producer, consumer):
    with producer.transaction(consumer, timeout=0.01) as records:
        assert list(records) == []


@pytest.mark.parametrize("count", [0, 3, 7])
def test_a_block_that_leaves_records_untaken_aborts(world, producer, consumer, count):
    fill(world, *DIGITS)
    with (
        pytest.raises(InvalidTransactionStateError, match=f"not taken {8 - count} .*{NEW_FORM}"),
        producer.transaction(consumer) as records,
    ):
        copy(world, producer, [next(records) for _ in range(count)])
    assert world.output() == []
    with producer.transaction(consumer) as records:
        copy(world, producer, records)
    assert left_by(world, consumer) == (DIGITS, [])


POLLS = {
    "consume": lambda consumer: consumer.consume(2, LIMIT_S),
    "poll": lambda consumer: consumer.poll(LIMIT_S),
    "iteration": lambda consumer: next(iter(consumer)),
    "getmany": lambda consumer: consumer.getmany(timeout_ms=None, max_records=2),
    "batch": lambda consumer: consumer.consume_batch(LIMIT_S),
}


@pytest.mark.parametrize("poll", POLLS)
def test_a_block_refuses_to_start_after_a_poll_of_the_program(world, producer, consumer, poll):
    fill(world, *DIGITS)
    POLLS[poll](consumer)
    for _ in range(2):
        with (
            pytest.raises(InvalidTransactionStateError, match=f"not committed.*{NEW_FORM}"),
            producer.transaction(consumer),
        ):
            pytest.fail("the block has started")
    assert left_by(world, consumer) == ([], DIGITS)


@pytest.mark.parametrize("poll", POLLS)
def test_a_block_refuses_another_poll(world, producer, consumer, poll):
    fill(world, *DIGITS)
    with producer.transaction(consumer, max_records=2) as records:
        copy(world, producer, records)
        with pytest.raises(InvalidTransactionStateError, match="already polled"):
            POLLS[poll](consumer)
    assert left_by(world, consumer) == (DIGITS[:2], DIGITS[2:])


@pytest.mark.parametrize("how", ["commit", "send_offsets", "seek"])
def test_a_block_starts_once_the_earlier_records_are_dealt_with(world, producer, consumer, how):
    first = fill(world, *DIGITS)
    records = consumer.consume(2, LIMIT_S)
    if how == "commit":
        consumer.commit()
    elif how == "seek":
        consumer.seek(first, 2)
    else:
        with producer.transaction():
            producer.send_offsets(consumer, offsets_after(records))
    with producer.transaction(consumer) as records:
        copy(world, producer, records)
    assert left_by(world, consumer) == (DIGITS[2:], [])


def test_a_block_refuses_to_start_if_explicit_offsets_cover_only_some(world, producer, consumer):
    first = fill(world, *DIGITS)
    consumer.consume(4, LIMIT_S)
    with producer.transaction():
        producer.send_offsets(consumer, {first: 2})
    with pytest.raises(InvalidTransactionStateError), producer.transaction(consumer):
        pass
    assert left_by(world, consumer) == ([], DIGITS[2:])


def test_a_block_refuses_explicit_offsets_that_it_would_override(world, producer, consumer):
    first = fill(world, *DIGITS)
    with (  # noqa: PT012
        pytest.raises(InvalidTransactionStateError, match="name the offsets yourself"),
        producer.transaction(consumer) as records,
    ):
        copy(world, producer, list(records)[:2])
        producer.send_offsets(consumer, {first: 2})
    assert left_by(world, consumer) == ([], DIGITS)


def test_a_block_inside_another_transaction_loses_no_record(world, producer, consumer):
    fill(world, *DIGITS)
    with (
        producer.transaction(),
        pytest.raises(InvalidTransactionStateError, match="already open"),
        producer.transaction(consumer),
    ):
        pass
    with producer.transaction(consumer) as records:
        assert values(records) == DIGITS


def test_a_seek_in_a_block_chooses_the_committed_offset(world, producer, consumer):
    first = fill(world, *DIGITS)
    with producer.transaction(consumer) as records:
        copy(world, producer, list(records)[:3])
        consumer.seek(first, 3)
    assert left_by(world, consumer) == (DIGITS[:3], DIGITS[3:])


def test_a_seek_past_a_failed_record_cannot_skip_aborted_output(world, producer, consumer):
    first = fill(world, b"bad", b"1", b"worse", b"3")

    def run_block():
        with suppress(ValueError), producer.transaction(consumer) as records:
            for record in records:
                producer.send(world.sink, b"%d" % int(record.value))

    run_block()
    consumer.seek(first, 1)
    run_block()
    with pytest.raises(InvalidTransactionStateError, match="catch its exception"):
        consumer.seek(first, 3)
    assert b"1" in left_by(world, consumer)[1]


def test_a_seek_past_records_that_cannot_be_deserialized_skips_only_those(world, producer):
    world.feed(b"{", b"[", b"1", b"2", b"}", b"]", b"3", b"4")
    done = []
    with world.consumer(value_deserializer=json.loads) as consumer:
        while len(done) < 4:
            try:
                with producer.transaction(consumer) as records:
                    done += [record.value for record in records]
            except ValueError as error:
                (place, offset), *_ = offsets_after([error.record]).items()
                consumer.seek(place, offset)
    assert (sorted(done), world.uncommitted()) == ([1, 2, 3, 4], [])


def test_an_abort_does_not_skip_records_of_a_consumer_that_started_at_the_end(world, producer):
    world.feed(b"old", b"old")
    with world.consumer(auto_offset_reset="latest") as consumer:
        wait_until(lambda: consumer.poll(0.01) or len(consumer.assignment()) == 2, "partitions")
        assert [consumer.position(name) for name in consumer.assignment()] == [1, 1]
        fill(world, b"a", b"b")
        for _ in range(3):
            with suppress(ValueError), producer.transaction(consumer) as records:
                assert values(records) == [b"a", b"b"]
                raise ValueError


def test_a_block_aborts_if_it_loses_a_partition_of_its_records(world, producer):
    fill(world, *DIGITS)
    with (  # noqa: PT012
        world.consumer(max_poll_interval_ms=1000) as consumer,
        pytest.raises(TransactionAbortedError, match="has lost"),
        producer.transaction(consumer) as records,
    ):
        copy(world, producer, records)
        wait_until(lambda: not consumer.assignment(), "the loss of the partitions")
    assert (world.output(), world.uncommitted()) == ([], DIGITS)


def test_a_block_of_a_closed_producer_takes_no_record(world, producer, consumer):
    fill(world, b"a")
    producer.close()
    with pytest.raises(ClientClosedError), producer.transaction(consumer):
        pass
    assert consumer.getone().value == b"a"


def test_an_outage_at_the_start_of_a_block_is_an_abort(world, producer, consumer, monkeypatch):
    async def unreachable(*_):
        raise TimedOutError("no coordinator responds")

    fill(world, b"a")
    monkeypatch.setattr(producer._transactions._calls, "init", unreachable)
    with pytest.raises(TransactionAbortedError) as raised, producer.transaction(consumer):
        pass
    assert isinstance(raised.value, TimedOutError)
    assert consumer.getone().value == b"a"


def test_a_block_rejects_a_limit_of_no_records(producer, consumer):
    with (
        pytest.raises(InvalidRequestError, match="max_records is 0"),
        producer.transaction(consumer, max_records=0),
    ):
        pass


async def test_a_block_rejects_the_other_kind_of_consumer(world, producer, consumer):
    async with world.producer(AsyncProducer) as other, world.consumer(AsyncConsumer) as reader:
        with pytest.raises(InvalidRequestError, match="polls a"), producer.transaction(reader):
            pass
        with pytest.raises(InvalidRequestError, match="polls a"):
            await other.transaction(consumer).__aenter__()


async def test_an_asyncio_block_commits_its_poll_only_if_it_takes_all_of_it(world):
    fill(world, *DIGITS)
    async with world.producer(AsyncProducer) as producer, world.consumer(AsyncConsumer) as consumer:
        with pytest.raises(InvalidTransactionStateError, match="not taken 7"):
            async with producer.transaction(consumer) as records:
                await producer.send(world.sink, next(records).value)
        async with producer.transaction(consumer, max_records=3) as records:
            for record in records:
                await producer.send(world.sink, record.value)
    assert (world.output(), world.uncommitted()) == (DIGITS[:3], DIGITS[3:])


async def test_a_block_that_is_cancelled_while_it_waits_for_records_loses_none(world):
    async with world.producer(AsyncProducer) as producer, world.consumer(AsyncConsumer) as consumer:
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.2), producer.transaction(consumer):
                pass
        fill(world, b"a")
        async with producer.transaction(consumer) as records:
            assert values(records) == [b"a"]


async def test_a_block_that_aborts_before_its_consumer_has_connected_does_not_stay_open(world):
    fill(world, b"a")
    async with world.producer(AsyncProducer) as producer:
        consumer = world.consumer(AsyncConsumer)
        with pytest.raises(ZeroDivisionError):
            async with producer.transaction(consumer, timeout=0):
                raise ZeroDivisionError
        async with consumer, producer.transaction(consumer) as records:
            assert values(records) == [b"a"]


def test_polls_return_plain_lists(world, consumer):
    fill(world, *DIGITS)
    polled = consumer.consume(2, LIMIT_S), *consumer.getmany(max_records=2).values()
    assert [type(one) for one in (*polled, consumer.consume_batches(LIMIT_S))] == [list] * 3
