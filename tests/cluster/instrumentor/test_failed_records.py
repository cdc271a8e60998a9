"""An exception fails the span of the record that has caused it, and of no other record."""

import asyncio
import gc
import json
import pickle
import subprocess
import sys
from contextlib import suppress

import pytest
import uvloop

from millstream import AsyncConsumer, InvalidRequestError, RetryJob
from millstream.compat import confluent
from millstream.opentelemetry import _blame, processing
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


def poll_loop(consumer, error):
    while True:
        record = consumer.poll(1)
        if record is None:
            continue
        try:
            handle(record, error)
        except OSError:
            return


def getone_loop(consumer, error):
    while record := consumer.getone():
        if record.offset == 1:
            raise error("amount")


def loop_of_steps(consumer, error):
    def step():
        record = next(consumer)
        handle(record, error)

    while True:
        step()


def consume_loop(consumer, error):
    for record in consumer.consume(3, LIMIT_S):
        handle(record, error)


def getmany_loop(consumer, error):
    while True:
        for records in consumer.getmany(timeout_ms=1_000).values():
            for record in records:
                handle(record, error)


FOR_LOOPS = [for_loop, enumerated_loop, generator_loop, consume_loop, getmany_loop]
LOOPS = [*FOR_LOOPS, poll_loop, getone_loop, loop_of_steps]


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
    assert (current_id(), sys.gettrace()) == (0, None)


@pytest.mark.parametrize("loop", LOOPS)
def test_an_interrupt_fails_no_record(traced, loop):
    traced.send("a", "b", "c")
    with pytest.raises(KeyboardInterrupt), traced.consumer() as consumer:
        loop(consumer, KeyboardInterrupt)
    assert failures(traced) == []


@pytest.mark.parametrize("loop", LOOPS)
def test_a_debugger_keeps_its_trace_function_and_close_finds_the_exception(traced, loop):
    def debugger(*_):
        return None

    traced.send("a", "b", "c")
    consumer = traced.consumer()
    sys.settrace(debugger)
    try:
        loop(consumer, KeyError)
    except KeyError:
        consumer.close()
        assert sys.gettrace() is debugger
    finally:
        sys.settrace(None)
    assert failures(traced) == [(1, "KeyError")]


@pytest.mark.parametrize("loop", FOR_LOOPS)
def test_a_caught_exception_fails_its_record_at_once(traced, loop):
    traced.send("a", "b", "c")
    with traced.consumer() as consumer:
        with suppress(KeyError):
            loop(consumer, KeyError)
        assert failures(traced) == [(1, "KeyError")]


def test_an_exception_that_is_caught_around_the_loop_fails_its_record(traced):
    traced.send("a", "b")
    with traced.consumer() as consumer:
        try:
            for record in consumer:
                handle(record)
        except KeyError:
            pass
        assert failures(traced) == [(1, "KeyError")]


def test_an_iterator_in_a_variable_fails_its_record(traced):
    traced.send("a", "b")
    with pytest.raises(KeyError), traced.consumer() as consumer:  # noqa: PT012
        records = iter(consumer)
        for record in records:
            handle(record)
    assert failures(traced) == [(1, "KeyError")]


def test_a_poll_loop_of_confluents_api_fails_its_record(traced):
    traced.send("a")
    settings = {"bootstrap.servers": traced.servers, "auto.offset.reset": "earliest"}
    consumer = confluent.Consumer({**settings, "group.id": traced.topic})
    consumer.subscribe([traced.topic])
    with pytest.raises(ValueError):  # noqa: PT012
        try:
            while True:
                if (message := consumer.poll(1)) is not None:
                    json.loads(message.value())
        finally:
            consumer.close()
    assert failures(traced) == [(0, "JSONDecodeError")]


async def async_for_loop(consumer):
    async for record in consumer:
        await asyncio.sleep(0)
        handle(record)


async def async_getone_loop(consumer):
    while True:
        handle(await consumer.getone())


@pytest.mark.parametrize("in_task", [False, True])
@pytest.mark.parametrize("loop", [async_for_loop, async_getone_loop])
async def test_an_exception_of_an_async_loop_fails_its_record(traced, loop, in_task):
    traced.send("a", "b")
    with pytest.raises(KeyError):
        async with traced.consumer(AsyncConsumer) as consumer:
            await (asyncio.create_task(loop(consumer)) if in_task else loop(consumer))
    assert failures(traced) == [(1, "KeyError")]


def test_no_trace_function_remains_if_native_code_takes_the_exception(traced):
    async def main():
        async with traced.consumer(AsyncConsumer) as consumer:
            task = asyncio.create_task(async_for_loop(consumer))
            await asyncio.wait([task])
            for _ in range(100):
                await asyncio.sleep(0)
            assert sys.gettrace() is None
            await task

    traced.send("a", "b")
    with pytest.raises(KeyError):
        uvloop.run(main())
    assert failures(traced) == [(1, "KeyError")]


def test_the_spans_of_failed_tasks_end_although_their_consumers_are_collected(traced, monkeypatch):
    async def fail_in_a_task():
        consumer = traced.consumer(AsyncConsumer)
        await asyncio.wait([task := asyncio.create_task(async_for_loop(consumer))])
        for _ in range(100):
            await asyncio.sleep(0)
        assert isinstance(task.exception(), KeyError)

    monkeypatch.setattr(_blame, "_ORPHANS_MAX", 1)
    monkeypatch.setattr(_blame, "_escaped", {})
    traced.send("a", "b")
    for _ in range(4):
        uvloop.run(fail_in_a_task())
        gc.collect()
    offsets = [span.attributes["messaging.millstream.offset"] for span in traced.spans("process")]
    # The last two records wait for an exception that ends the program.
    assert (offsets.count(1), len(_blame._escaped)) == (2, 2)


async def test_a_timeout_around_an_async_loop_fails_no_record(traced):
    traced.send("a")
    with pytest.raises(TimeoutError):  # noqa: PT012
        async with traced.consumer(AsyncConsumer) as consumer, asyncio.timeout(None) as limit:
            async for _ in consumer:
                limit.reschedule(0)
                await asyncio.Event().wait()
    assert (len(traced.spans("process")), failures(traced)) == (1, [])


def after_a_break(consumer):
    for _ in consumer:
        break
    raise KeyError


def after_a_poll_loop(consumer):
    while True:
        if consumer.poll(1):
            break
    raise KeyError


def after_one_record(consumer):
    next(iter(consumer))
    raise KeyError


def after_a_list(consumer):
    for _ in consumer.consume(2, LIMIT_S):
        pass
    raise KeyError


def in_the_consumer(consumer):
    for _ in consumer:
        consumer.seek(("unassigned", 0), 0)


def in_the_consumer_of_a_poll_loop(consumer):
    while consumer.getone():
        consumer.seek(("unassigned", 0), 0)


@pytest.mark.parametrize(
    "program",
    [
        after_a_break,
        after_a_poll_loop,
        after_one_record,
        after_a_list,
        in_the_consumer,
        in_the_consumer_of_a_poll_loop,
    ],
)
def test_an_exception_from_elsewhere_fails_no_record(traced, program):
    traced.send("a", "b")
    with pytest.raises((KeyError, InvalidRequestError)), traced.consumer() as consumer:
        program(consumer)
    assert failures(traced) == []


def test_a_loop_within_an_except_block_is_not_failed_by_that_exception(traced):
    traced.send("a", "b")
    try:
        raise KeyError
    except KeyError:
        with traced.consumer() as consumer:
            next(iter(consumer))
            consumer.getone()
    assert (len(traced.spans("process")), failures(traced)) == (1, [])


@pytest.mark.parametrize("loop", [for_loop, poll_loop])
def test_the_exception_of_a_deserializer_fails_its_own_record(traced, loop):
    traced.send("1", "not JSON")
    with pytest.raises(ValueError), traced.consumer(value_deserializer=json.loads) as consumer:
        loop(consumer, KeyError)
    assert failures(traced) == [(1, "JSONDecodeError")]


def test_a_processing_block_in_a_poll_loop_has_the_only_failed_span(traced):
    traced.send("a", "b")
    with pytest.raises(KeyError), traced.consumer() as consumer:  # noqa: PT012
        while record := consumer.getone():
            with processing(record):
                handle(record)
    assert failures(traced) == [(1, "KeyError")]


def test_a_polled_list_can_be_pickled(traced):
    traced.send("a")
    with traced.consumer() as consumer:
        records = consumer.consume(1, LIMIT_S)
        assert pickle.loads(pickle.dumps(records)) == records


PROGRAM = """
import asyncio, gc, sys, threading
from millstream import AsyncConsumer, Consumer
from millstream.opentelemetry import MillstreamInstrumentor
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor, ConsoleSpanExporter

def line(span):
    return f"{span.name} {span.attributes['error.type']}\\n" if not span.status.is_ok else ""

provider = TracerProvider()
provider.add_span_processor(BatchSpanProcessor(ConsoleSpanExporter(formatter=line)))
MillstreamInstrumentor().instrument(tracer_provider=provider)
# The record must outlive its consumer.
sys.excepthook = lambda *raised: (gc.collect(), sys.__excepthook__(*raised))
servers, topic = sys.argv[1:]
options = {"bootstrap_servers": servers, "auto_offset_reset": "earliest"}

def iterate():
    for record in Consumer(topic, **options):
        {}[record.value]

def poll():
    consumer = Consumer(topic, **options)
    while True:
        {}[consumer.getone().value]

async def iterate_async():
    async for record in AsyncConsumer(topic, **options):
        {}[record.value]
"""
UNCAUGHT = [
    "iterate()",
    "poll()",
    "threading.Thread(target=poll).start()",
    "asyncio.run(iterate_async())",
]


@pytest.mark.parametrize("call", UNCAUGHT)
def test_an_uncaught_exception_fails_its_record_without_a_with_block(traced, call):
    traced.send("a")
    words = [sys.executable, "-c", PROGRAM + call, traced.servers, traced.topic]
    ran = subprocess.run(words, capture_output=True, text=True, timeout=LIMIT_S, check=False)
    assert "KeyError: b'a'" in ran.stderr
    assert ran.stdout == f"process {traced.topic} KeyError\n"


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
