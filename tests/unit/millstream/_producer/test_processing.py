"""Consume-transform-produce programs neither lose nor duplicate records."""

import asyncio
import gc
import itertools
import json
import pickle
import threading
import time
from collections.abc import Iterator
from contextlib import nullcontext, suppress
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
    TimedOutError,
    TopicPartition,
    TransactionAbortedError,
)
from millstream.testing import Cluster
from tests.fakes.transaction_world import LIMIT_S, World, values
from tests.waiting import wait_until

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


def uncommitted(world):
    """Return the source's values that the group would read after a crash."""
    with world.consumer() as consumer:
        names = [TopicPartition(world.source, number) for number in range(2)]
        ends, found = consumer.end_offsets(names), []

        def is_read():
            found.extend(consumer.consume(100, 0.01))
            return consumer.assignment() and all(consumer.position(at) == ends[at] for at in names)

        wait_until(is_read, "the end of the source", pause_s=0)
    return values(found)


# ---- process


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
    assert uncommitted(world) == []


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
    assert sorted(world.output() + uncommitted(world)) == [b"1", b"2", b"4", b"5", b"bad"]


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
    assert uncommitted(world) == [b"slow"]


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
    assert sorted(world.output() + uncommitted(world)) == DIGITS


@pytest.mark.parametrize("cause", ["close", "interrupt"])
def test_processing_that_stops_between_a_poll_and_its_transaction_skips_no_record(
    world, monkeypatch, cause
):
    world.feed(b"1", b"2")

    def handle(record):
        producer.send(world.sink, record.value)

    def poll_and_stop(*arguments):
        if records := poll(*arguments):
            monkeypatch.undo()
            if cause == "interrupt":
                raise KeyboardInterrupt
            producer.close()
        return records

    with world.consumer() as consumer:
        poll = consumer._poll_records
        monkeypatch.setattr(consumer, "_poll_records", poll_and_stop)
        with world.producer() as producer, pytest.raises((ClientClosedError, KeyboardInterrupt)):
            producer.process(consumer, handle)
        world.feed(b"3", b"4")
        done = []
        stop = SimpleNamespace(is_set=lambda: {b"3", b"4"} <= set(values(done)))
        with world.producer() as producer:
            producer.process(consumer, handle, stop=stop, on_commit=done.extend)
    assert world.output() == [b"1", b"2", b"3", b"4"]


def test_a_block_of_a_closed_producer_rewinds_its_consumer(world):
    world.feed(b"1")
    with world.consumer() as consumer:
        with world.producer() as producer:
            record = consumer.poll(LIMIT_S)
        with pytest.raises(ClientClosedError), producer.transaction(consumer):
            producer.send(world.sink, record.value)
        assert consumer.position(TopicPartition(world.source, 0)) == 0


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
    assert uncommitted(world) == [b"a"]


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


# ---- the with block. Each program handles one poll, with ``block`` and ``send``.


def each_record(records, block, send):
    for record in records:
        with block():
            send(record)


def each_record_after_a_pass(records, block, send):
    assert sum(len(record.value) for record in records)
    each_record(records, block, send)


def each_slice(records, block, send):
    for part in [records[start : start + 2] for start in range(0, len(records), 2)]:
        with block():
            for record in part:
                send(record)


def each_group(records, block, send):
    for _, group in itertools.groupby(records, lambda record: record.offset // 2):
        with block():
            for record in group:
                send(record)


def break_before_output(records, block, send):
    with block():
        for index, record in enumerate(records):
            if index == 3:
                break
            send(record)
    assert [record.offset for record in records]


def break_after_output(records, block, send):
    with block():
        for index, record in enumerate(records):
            send(record)
            if index == 2:
                break


def break_after_a_pass(records, block, send):
    assert all(record.value for record in records)
    break_before_output(records, block, send)


def whole_with_searches(records, block, send):
    with block():
        assert any(record.value for record in records)
        for record, _ in zip([record for record in records if records[0]], records, strict=False):
            send(record)
        assert next(iter(records))


def whole_after_concatenation(records, block, send):
    gathered = alias = []
    assert records[0]
    gathered += records
    with block():
        for record in alias:
            send(record)


def whole_sorted(records, block, send):
    ordered = sorted(records, key=lambda record: record.value)
    with block():
        for record in ordered:
            send(record)


def whole_up_to_a_limit(records, block, send):
    gathered = []
    for record in records:
        gathered.append(record)
        if len(gathered) == len(records):
            break
    whole_sorted(gathered, block, send)


def whole_with_an_inner_break(records, block, send):
    copy = list(records)
    with block():
        for record in copy:
            for other in copy:
                if other is record:
                    send(record)
                    break


def break_in_a_copy(records, block, send):
    break_after_output(sorted(records), block, send)


def error_in_an_aged_copy(records, block, send):
    with block(), suppress(ZeroDivisionError):
        for index, record in enumerate(list(records)):
            gc.collect(1)
            assert 1 / (2 - index)
            send(record)


def plain_break_in_a_copy(records, block, send):
    copy = SimpleNamespace(pairs=[(record.offset, record) for record in records])
    with block():
        for offset, record in copy.pairs:
            send(record)
            if offset == 1:
                break


def error_in_an_unnamed_aged_copy(records, block, send):
    sent = []
    with block(), suppress(ZeroDivisionError):
        for record in sorted(records, reverse=True):
            gc.collect(1)
            sent.append(record)
            assert 1 / (3 - len(sent))
            send(record)


def backwards(records):
    return sorted(records, reverse=True)


def break_in_a_returned_list(records, block, send):
    with block():
        for record in backwards(records):
            send(record)
            if record.offset == 1:
                break


def break_in_a_slice_of_a_copy(records, block, send):
    copy = list(records)
    with block():
        for record in copy[:8]:
            send(record)
            if record.offset == 1:
                break


def break_before_a_report(records, block, send):
    copy = list(records)
    for _ in range(1):
        with block():
            for record in copy:
                send(record)
                if record.offset == 1:
                    break
        for record in copy:
            assert record.value


def each_group_of_a_list(records, block, send):
    copy = list(records)
    groups = [copy[:4], copy[4:]]
    for group in groups:
        whole_sorted(group, block, send)


def whole_before_another_loop(records, block, send):
    copy = list(records)
    with block():
        for record in copy:
            send(record)
        for record in copy[:1]:
            assert record.value


def whole_with_a_retry(records, block, send):
    pending = list(records)
    with block():
        for attempt in range(2):
            for record in list(pending):
                if attempt or record is not pending[0]:
                    send(record)
            pending = pending[:1]


def whole_with_a_retry_in_a_function(records, block, send):
    def send_all(pending):
        for attempt in range(2):
            with nullcontext():
                for record in list(pending):
                    if attempt or record is not pending[0]:
                        send(record)
                if attempt:
                    return
            pending = pending[:1]

    with block():
        send_all(list(records))


def whole_from_a_returned_list(records, block, send):
    with block():
        for record in backwards(records):
            send(record)


def whole_with_a_loop_for_each_record(records, block, send):
    def send_parts(record):
        for part in filter(None, [record]):
            send(part)

    with block():
        assert [send_parts(record) for record in sorted(records)]


def whole_beside_a_nested_copy(records, block, send):
    copies = [[*records[-1:], *records[:-1]]]
    with block():
        for record in (copies[0][index] for index in range(1 - len(records), 1)):
            send(record)


def whole_from_a_generator(records, block, send):
    def last_first():
        copy = sorted(records)
        yield from copy[1:]
        yield copy[0]

    with block():
        for record in last_first():
            send(record)


def whole_beside_another_copy(records, block, send):
    other = SimpleNamespace(copy=list(records))
    with block():
        for record in sorted(other.copy, reverse=True):
            send(record)


def each_sorted(records, block, send):
    each_record(sorted(records), block, send)


def each_filtered(records, block, send):
    each_record([record for record in records if int(record.value) % 3], block, send)


def each_partition(records, block, send):
    groups = {}
    for record in records:
        groups.setdefault(record.partition, []).append(record)
    for group in groups.values():
        whole_sorted(group, block, send)


def each_index(records, block, send):
    for index in range(len(records)):
        with block():
            send(records[index])


def each_popped(records, block, send):
    while records:
        with block():
            send(records.pop(0))


def each_record_backwards(records, block, send):
    each_record(reversed(records), block, send)


def output_after_a_break(records, block, send):
    with block():
        for record in records:
            if record.offset == 1:
                break
        send(record)


def run(program, world, producer, consumer, records, *, crash_at=None):
    sent = itertools.count()

    def send(record):
        if next(sent) == crash_at:
            raise InterruptedError
        producer.send(world.sink, record.value)

    with suppress(InterruptedError):
        program(records, lambda: producer.transaction(consumer), send)


PARTIAL = [each_record, each_record_after_a_pass, each_slice, each_group]
PARTIAL += [break_before_output, break_after_output, break_after_a_pass]
WHOLE = [whole_with_searches, whole_after_concatenation, whole_sorted, whole_up_to_a_limit]
WHOLE += [whole_with_an_inner_break, whole_before_another_loop, whole_from_a_generator]
WHOLE += [whole_beside_another_copy, whole_with_a_retry, whole_with_a_retry_in_a_function]
WHOLE += [whole_from_a_returned_list, whole_with_a_loop_for_each_record, whole_beside_a_nested_copy]
UNKNOWN = [each_index, each_popped, each_record_backwards, output_after_a_break]
UNKNOWN += [each_sorted, each_filtered, each_partition, break_in_a_copy, error_in_an_aged_copy]
UNKNOWN += [plain_break_in_a_copy, error_in_an_unnamed_aged_copy, each_group_of_a_list]
UNKNOWN += [break_in_a_returned_list, break_in_a_slice_of_a_copy, break_before_a_report]


@pytest.mark.parametrize("program", PARTIAL)
def test_a_block_commits_only_the_processed_part_of_a_poll(world, program):
    world.feed(*DIGITS)
    with world.producer() as producer, world.consumer() as consumer:
        run(program, world, producer, consumer, consumer.consume(8, LIMIT_S), crash_at=3)
    output = world.output()
    assert 2 <= len(output) <= 3
    assert sorted(output + uncommitted(world)) == DIGITS


@pytest.mark.parametrize("program", PARTIAL + WHOLE)
def test_later_polls_deliver_exactly_the_unprocessed_records(world, program):
    world.feed(*DIGITS)
    with world.producer() as producer, world.consumer() as consumer:
        while left := len(DIGITS) - len(world.output()):
            run(program, world, producer, consumer, consumer.consume(left, LIMIT_S))
        assert consumer.poll(0.02) is None
    assert (world.output(), uncommitted(world)) == (DIGITS, [])


@pytest.mark.parametrize("program", UNKNOWN)
def test_a_block_commits_nothing_if_its_processed_records_are_unknown(world, program):
    world.feed(*DIGITS)
    with (
        world.producer() as producer,
        world.consumer() as consumer,
        pytest.raises(InvalidTransactionStateError, match=r"use producer\.process"),
    ):
        run(program, world, producer, consumer, consumer.consume(8, LIMIT_S))
    assert (world.output(), uncommitted(world)) == ([], DIGITS)


@pytest.mark.parametrize("count", [0, 3, 7])
@pytest.mark.parametrize("is_iterating", [False, True])
def test_the_record_at_a_break_is_not_committed(world, is_iterating, count):
    world.feed(*DIGITS)
    with world.producer() as producer, world.consumer() as consumer:
        records = consumer if is_iterating else consumer.consume(8, LIMIT_S)
        assert is_iterating or values(records) == DIGITS
        with producer.transaction(consumer):
            for index, record in enumerate(records):
                if index == count:
                    break
                producer.send(world.sink, record.value)
        delivered_again = values(consumer.consume(8 - count, LIMIT_S))
    assert delivered_again == uncommitted(world)
    assert sorted(world.output() + delivered_again) == DIGITS


def test_a_loop_over_the_filtered_polls_of_a_generator_may_commit_each(world):
    def even_records(consumer):
        yield [record for record in consumer.consume(8, LIMIT_S) if int(record.value) % 2 == 0]

    world.feed(*DIGITS)
    with world.producer() as producer, world.consumer() as consumer:
        for records in even_records(consumer):
            with producer.transaction(consumer):
                for record in records:
                    producer.send(world.sink, record.value)
    assert (world.output(), uncommitted(world)) == (DIGITS[::2], [])


def test_a_loop_over_one_record_of_each_poll_may_commit_each(world):
    def oldest_records(consumer):
        ordered = sorted(consumer.consume(8, LIMIT_S), key=lambda record: record.value)
        yield ordered[0]

    world.feed(*DIGITS)
    with world.producer() as producer, world.consumer() as consumer:
        for record in oldest_records(consumer):
            with producer.transaction(consumer):
                producer.send(world.sink, record.value)
    assert (world.output(), uncommitted(world)) == (DIGITS[:1], [])


def test_a_block_in_a_loop_over_a_single_chosen_record_commits_the_poll(world):
    world.feed(*DIGITS)
    with world.producer() as producer, world.consumer() as consumer:
        ordered = sorted(consumer.consume(8, LIMIT_S), key=lambda record: record.value)
        for record in ordered[:1]:
            with producer.transaction(consumer):
                producer.send(world.sink, record.value)
    assert (world.output(), uncommitted(world)) == (DIGITS[:1], [])


def test_a_block_for_each_record_is_refused_if_each_partition_has_one(world):
    world.feed(*DIGITS[:2])
    with (
        world.producer() as producer,
        world.consumer() as consumer,
        pytest.raises(InvalidTransactionStateError, match=r"use producer\.process"),
    ):
        run(each_sorted, world, producer, consumer, consumer.consume(2, LIMIT_S))
    assert world.output() == []


async def test_an_asyncio_block_that_leaves_a_returned_list_early_commits_nothing(world):
    async def process_one_record_of_each_poll(producer, consumer):
        while records := await consumer.consume(8, LIMIT_S):
            async with producer.transaction(consumer):
                for record in backwards(records):
                    await producer.send(world.sink, record.value)
                    break

    world.feed(*DIGITS)
    async with world.producer(AsyncProducer) as producer, world.consumer(AsyncConsumer) as consumer:
        with pytest.raises(InvalidTransactionStateError, match=r"use producer\.process"):
            await process_one_record_of_each_poll(producer, consumer)
    assert (world.output(), uncommitted(world)) == ([], DIGITS)


async def test_an_asyncio_block_for_each_record_of_a_sorted_copy_commits_nothing(world):
    world.feed(*DIGITS)
    async with world.producer(AsyncProducer) as producer, world.consumer(AsyncConsumer) as consumer:
        records = await consumer.consume(8, LIMIT_S)
        with pytest.raises(InvalidTransactionStateError, match=r"use producer\.process"):  # noqa: PT012
            for record in sorted(records, reverse=True):
                async with producer.transaction(consumer):
                    await producer.send(world.sink, record.value)
    assert (world.output(), uncommitted(world)) == ([], DIGITS)


async def test_a_new_loop_over_the_consumer_receives_the_record_at_the_last_break(world):
    world.feed(*DIGITS)
    async with world.producer(AsyncProducer) as producer, world.consumer(AsyncConsumer) as consumer:
        for _ in range(2):
            count = itertools.count()
            async for record in consumer:
                if next(count) == 2:
                    break
                async with producer.transaction(consumer):
                    await producer.send(world.sink, record.value)
    assert sorted(world.output() + uncommitted(world)) == DIGITS


def test_records_that_a_loop_over_the_consumer_collects_are_committed(world):
    world.feed(*DIGITS)
    with world.producer() as producer, world.consumer() as consumer:
        for count in (1, 7):
            with producer.transaction(consumer):
                producer.send_many(world.sink, values(itertools.islice(consumer, count)))
    assert (world.output(), uncommitted(world)) == (DIGITS, [])


async def test_a_block_for_one_partition_or_batch_does_not_commit_the_others(world):
    world.feed(*DIGITS)
    async with world.producer(AsyncProducer) as producer, world.consumer(AsyncConsumer) as consumer:

        async def buffer_both_partitions():
            while len(consumer._core.fetcher.ready) < 2:  # noqa: ASYNC110
                await asyncio.sleep(0.01)

        await buffer_both_partitions()
        first, _ = (await consumer.getmany()).values()
        async with producer.transaction(consumer):
            for record in first:
                await producer.send(world.sink, record.value)
        world.feed(b"8", b"9")
        await buffer_both_partitions()
        for batch in await consumer.consume_batches():
            async with producer.transaction(consumer):
                await producer.send_many(world.sink, batch.values)
            break
    assert sorted(world.output() + uncommitted(world)) == [*DIGITS, b"8", b"9"]


def test_a_poll_without_output_is_committed_after_a_look_at_its_first_record(world):
    world.feed(*DIGITS)
    with world.producer() as producer, world.consumer() as consumer:
        records = consumer.consume(8, LIMIT_S)
        assert next(iter(records))
        with producer.transaction(consumer):
            assert values(records) == DIGITS
    assert uncommitted(world) == []


def test_no_block_overrides_explicit_offsets(world):
    world.feed(*DIGITS)
    with world.producer() as producer, world.consumer() as consumer:
        record, *_ = consumer.consume(8, LIMIT_S)
        with producer.transaction(consumer):
            producer.send(world.sink, record.value)
            producer.send_offsets(consumer, {TopicPartition(record.topic, record.partition): 1})
        with producer.transaction(consumer):
            pass
    assert sorted(world.output() + uncommitted(world)) == DIGITS


@pytest.mark.parametrize("is_iterating", [False, True])
def test_a_seek_past_a_failed_record_skips_only_that_record(world, is_iterating):
    world.feed(b"1", b"2", b"bad", b"bad", b"5", b"6", b"bad")
    with world.producer() as producer, world.consumer() as consumer:
        for count in (7, 6, 5, 4):
            records = itertools.islice(consumer, count) if is_iterating else consumer.consume(count)
            try:
                with producer.transaction(consumer):
                    for record in records:
                        producer.send(world.sink, b"%d" % int(record.value))
            except ValueError:
                consumer.seek(TopicPartition(record.topic, record.partition), record.offset + 1)
    assert world.output() == [b"1", b"2", b"5", b"6"]


def dead_letter_after_a_seek(consumer, block, send):
    try:
        with block():
            for record in consumer.consume(4):
                send(int(record.value))
    except ValueError:
        consumer.seek(TopicPartition(record.topic, record.partition), record.offset + 1)
        with block():
            send("dead letter")


def failure_before_the_block(consumer, block, send):
    with suppress(ValueError):
        send([int(record.value) for record in consumer.consume(4)])
    with block():
        consumer.consume(4, timeout=0)


def failure_caught_in_the_block(consumer, block, send):
    for _ in range(10):
        with block(), suppress(ValueError):
            send([int(record.value) for record in consumer.consume(4)])


def poll_in_advance(consumer, block, send):
    for records in (consumer.consume(1), consumer.consume(3)):
        with block():
            send([record.value for record in records])


@pytest.mark.parametrize(
    "program",
    [
        dead_letter_after_a_seek,
        failure_before_the_block,
        failure_caught_in_the_block,
        poll_in_advance,
    ],
)
def test_a_program_that_would_drop_records_is_rejected(world, program):
    world.feed(b"1", b"2", b"bad", b"4")
    with (
        world.producer() as producer,
        world.consumer() as consumer,
        pytest.raises(InvalidTransactionStateError, match=r"use producer\.process"),
    ):
        program(
            consumer,
            lambda: producer.transaction(consumer),
            lambda value: producer.send(world.sink, str(value)),
        )
    assert (world.output(), uncommitted(world)) == ([], [b"1", b"2", b"4", b"bad"])


def test_one_transaction_per_record_can_write_a_dead_letter_after_a_seek(world):
    world.feed(b"1", b"2", b"bad", b"4", b"5")
    with world.producer() as producer, world.consumer() as consumer:
        for record in itertools.islice(consumer, 5):
            try:
                with producer.transaction(consumer):
                    producer.send(world.sink, record.value)
                    int(record.value)
            except ValueError:
                consumer.seek(TopicPartition(record.topic, record.partition), record.offset + 1)
                with producer.transaction(consumer):
                    producer.send(world.sink, b"dead")
    assert (world.output(), uncommitted(world)) == ([b"1", b"2", b"4", b"5", b"dead"], [])


def test_several_transactions_for_values_computed_from_a_poll_cause_a_warning(world, caplog):
    world.feed(*DIGITS)
    with world.producer() as producer, world.consumer() as consumer:
        for value in values(consumer.consume(8)):
            with producer.transaction(consumer):
                producer.send(world.sink, value)
    assert caplog.text.count("offsets of the whole poll") == 1


def test_a_poll_behaves_like_a_list(world):
    world.feed(b"a", b"b")
    with world.consumer() as consumer:
        records = consumer.consume(2, LIMIT_S)
    first, second = records
    assert isinstance(records, list)
    assert repr(records) == repr([first, second])
    for copied in (pickle.loads(pickle.dumps(records)), type(records)(records), records.copy()):
        assert (type(copied), copied) == (list, [first, second])
    assert records[1:] + records[:1] == list(reversed(records)) == [second, first]


def test_an_outage_at_the_start_of_a_block_is_an_abort(world, monkeypatch):
    async def unreachable(*_):
        raise TimedOutError("no coordinator responds")

    world.feed(b"a")
    with world.producer() as producer, world.consumer() as consumer:
        consumer.getone()
        monkeypatch.setattr(producer._transactions._calls, "init", unreachable)
        with pytest.raises(TransactionAbortedError) as raised, producer.transaction(consumer):
            pass
        assert isinstance(raised.value, TimedOutError)
        assert consumer.getone().value == b"a"
