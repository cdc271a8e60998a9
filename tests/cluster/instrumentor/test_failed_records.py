"""An exception fails a record's span in ``process``, or when it leaves the ``with`` block."""

import asyncio
import json
import logging
import pickle
from contextlib import aclosing, closing, suppress

import pytest

from millstream import AsyncConsumer, RetryJob
from millstream.logging import JsonFormatter
from millstream.opentelemetry import processing
from tests.cluster.instrumentor.traced import current_id, ids, parent_ids
from tests.waiting import LIMIT_S

pytestmark = pytest.mark.slow


def failures(traced):
    """The offset and the type of error of each failed span of a record."""
    failed = [span for span in traced.spans("process") if not span.status.is_ok]
    return [
        (span.attributes["messaging.millstream.offset"], span.attributes["error.type"])
        for span in failed
    ]


def handle(record, error=KeyError):
    if record.offset == 1:
        raise error("amount")


def passing_on(consumer):
    for record in consumer:  # noqa: UP028
        yield record


def for_loop(consumer, error):
    for record in consumer:
        handle(record, error)


def enumerated_loop(consumer, error):
    for _, record in enumerate(consumer):
        try:
            handle(record, error)
        finally:
            len(record.value)


def generator_loop(consumer, error):
    for record in passing_on(consumer):
        handle(record, error)


def loop_over_a_variable(consumer, error):
    records = iter(consumer)
    for record in records:
        handle(record, error)


def processing_loop(consumer, error):
    while record := consumer.getone():
        with processing(record, group=record.topic):
            handle(record, error)


LOOPS = [for_loop, enumerated_loop, generator_loop, loop_over_a_variable, processing_loop]


@pytest.mark.parametrize("loop", LOOPS)
def test_an_exception_that_leaves_the_with_block_fails_its_record(traced, loop):
    sends = traced.send("a", "b", "c")
    with pytest.raises(KeyError), traced.consumer(group_id=traced.topic) as consumer:
        loop(consumer, KeyError)
    assert failures(traced) == [(1, "KeyError")]
    span = traced.spans("process")[-1]
    assert parent_ids([span]) == ids(sends[1:2])
    assert span.attributes["messaging.destination.partition.id"] == "0"
    assert span.attributes["messaging.consumer.group.name"] == traced.topic
    assert span.events[0].attributes["exception.message"] == "'amount'"
    assert current_id() == 0


@pytest.mark.parametrize("loop", LOOPS)
def test_an_interrupt_fails_no_record(traced, loop):
    traced.send("a", "b", "c")
    with pytest.raises(KeyboardInterrupt), traced.consumer() as consumer:
        loop(consumer, KeyboardInterrupt)
    assert failures(traced) == []


def test_a_later_log_line_about_the_exception_belongs_to_the_failed_span(traced):
    traced.send("a", "b")
    with pytest.raises(KeyError) as raised, traced.consumer() as consumer:
        for_loop(consumer, KeyError)
    error = pickle.loads(pickle.dumps(raised.value))
    record = logging.makeLogRecord({"exc_info": (KeyError, error, None)})
    line, span = json.loads(JsonFormatter().format(record)), traced.spans("process")[-1].context
    assert (int(line["trace_id"], 16), int(line["span_id"], 16)) == (span.trace_id, span.span_id)


async def async_for_loop(consumer):
    async for record in consumer:
        await asyncio.sleep(0)
        handle(record)


async def loop_in_a_task(consumer):
    await asyncio.create_task(async_for_loop(consumer))


async def closed_async_loop(consumer):
    async with aclosing(aiter(consumer)) as records:
        await async_for_loop(records)


@pytest.mark.parametrize("loop", [async_for_loop, loop_in_a_task, closed_async_loop])
async def test_an_exception_of_an_async_loop_fails_its_record(traced, loop):
    traced.send("a", "b")
    with pytest.raises(KeyError):
        async with traced.consumer(AsyncConsumer) as consumer:
            await loop(consumer)
    assert (failures(traced), current_id()) == ([(1, "KeyError")], 0)


async def test_an_exception_fails_no_record_of_concurrent_loops(traced):
    async def wait_forever():
        async for _ in consumer:
            has_record.set()
            await asyncio.Event().wait()

    traced.send("a", "b")
    has_record = asyncio.Event()
    with pytest.raises(ExceptionGroup):  # noqa: PT012
        async with traced.consumer(AsyncConsumer) as consumer, asyncio.TaskGroup() as tasks:
            tasks.create_task(wait_forever())
            await has_record.wait()
            await async_for_loop(consumer)
    assert (len(traced.spans("process")), failures(traced)) == (2, [])


def test_an_exception_after_the_next_poll_fails_no_record(traced):
    traced.send("a", "b", "c")
    with pytest.raises(KeyError), traced.consumer() as consumer:  # noqa: PT012
        with suppress(OSError):
            for_loop(consumer, OSError)
        assert type(consumer.consume(1, LIMIT_S)) is list
        raise KeyError
    assert (len(traced.spans("process")), failures(traced)) == (2, [])


def test_without_a_with_block_a_span_ends_with_its_loop(traced):
    traced.send("a", "b")
    with closing(traced.consumer()) as consumer:
        with pytest.raises(KeyError):
            for_loop(consumer, KeyError)
        assert (len(traced.spans("process")), failures(traced), current_id()) == (2, [], 0)


@pytest.mark.parametrize("loop", [for_loop, processing_loop])
def test_the_exception_of_a_deserializer_fails_its_own_record(traced, loop):
    traced.send("1", "not JSON")
    with pytest.raises(ValueError), traced.consumer(value_deserializer=json.loads) as consumer:
        loop(consumer, KeyError)
    assert failures(traced) == [(1, "JSONDecodeError")]


# ---- process


def test_each_attempt_of_process_has_a_current_span(traced):
    sends, seen = traced.send("not JSON", "1", "2"), []

    def handler(record):
        seen.append(current_id())
        if record.value == 1:
            raise RetryJob("busy")
        consumer.stop()

    with traced.consumer(group_id=traced.topic, value_deserializer=json.loads) as consumer:
        consumer.process(handler, dead_letters=True, max_attempts=2, retry_delay=0)
    spans = traced.spans("process")
    assert failures(traced) == [(0, "JSONDecodeError")] * 2 + [(1, "RetryJob")]
    assert parent_ids(spans) == ids([sends[index] for index in (0, 0, 1, 1, 2)])
    attempts = [span.attributes["messaging.millstream.delivery_count"] for span in spans]
    assert (attempts, seen) == ([1, 2, 1, 2, 1], ids(spans[2:]))
    assert len(traced.spans("send")) == 3
    letter = traced.stored(1, f"{traced.topic}.failed")[0]
    assert letter.headers[0] == traced.stored(1)[0].headers[0]


async def test_the_exception_that_an_async_process_raises_fails_each_attempt_once(traced):
    traced.send("a", "b")
    with pytest.raises(KeyError):
        async with traced.consumer(AsyncConsumer) as consumer:
            await consumer.process(handle, max_attempts=2, retry_delay=0)
    assert failures(traced) == [(1, "KeyError")] * 2
