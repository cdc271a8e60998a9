"""The spans of producers, consumers and queue workers."""

import asyncio
import contextvars
import json
import logging
import threading
import time

import pytest
from opentelemetry import baggage, context
from opentelemetry.instrumentation.utils import suppress_instrumentation
from opentelemetry.trace import SpanKind

import millstream
from millstream import (
    Admin,
    AsyncConsumer,
    AsyncProducer,
    AsyncQueueConsumer,
    InvalidRequestError,
    NewTopic,
    RecordTooLargeError,
    RejectJob,
    UnknownPartitionError,
)
from millstream.logging import MillstreamHandler
from millstream.opentelemetry import MillstreamInstrumentor, processing
from millstream.shared.untraced import untraced
from millstream_metadata.security.log_topics import DEFAULT_TRACE_TOPIC
from millstream_server.cli.main import main
from tests.cluster.instrumentor.traced import current_id, ids, parent_ids, traceparent
from tests.unit.millstream_server.logs.ingestion.test_otlp_spans import line_of
from tests.waiting import LIMIT_S

pytestmark = pytest.mark.slow
OUTCOME, ATTEMPT = "messaging.millstream.outcome", "messaging.millstream.delivery_count"
FOREIGN = b"00-" + b"a" * 32 + b"-" + b"b" * 16 + b"-01"


def errors(spans):
    assert all(span.status.is_ok == ("error.type" not in span.attributes) for span in spans)
    return [span.attributes.get("error.type") for span in spans]


# ---- producers


def test_a_send_has_a_span_until_it_is_acknowledged(traced):
    headers = [("level", b"info")]
    with traced.producer(linger_ms=60_000) as producer, traced.span("request"):
        producer.send(traced.topic, "secret", "key", headers)
        assert traced.spans() == []
    request, send = traced.spans()
    assert (send.name, send.kind) == (f"send {traced.topic}", SpanKind.PRODUCER)
    assert send.parent == request.context
    assert dict(send.attributes) == {
        "messaging.system": "millstream",
        "messaging.operation.name": "send",
        "messaging.operation.type": "send",
        "messaging.destination.name": traced.topic,
        "messaging.destination.partition.id": "0",
        "messaging.millstream.offset": 0,
    }
    assert headers == [("level", b"info")]
    assert traced.stored(1)[0].headers == (*headers, traceparent(send))


async def test_every_way_of_sending_has_one_span(traced):
    topic, delivered = traced.topic, []
    with traced.producer() as producer:
        producer.produce(topic, "0", callback=lambda *result: delivered.append(result))
        producer.send_and_wait(topic, "1", headers={"a": "b"})
        producer.send_many(topic, ["2", "3"], headers=[{"a": "b"}, None])
    async with traced.producer(AsyncProducer) as producer:
        await producer.send_and_wait(topic, "4")
        await producer.send_nowait(topic, "5")
        await producer.send_many(topic, ["6", "7"])
    spans = sorted(traced.spans(), key=lambda span: span.start_time)
    counts = [span.attributes.get("messaging.batch.message_count") for span in spans]
    assert counts == [None, None, 2, None, None, 2]
    assert [record.headers[-1] for record in traced.stored(8)] == [
        traceparent(spans[index]) for index in (0, 1, 2, 2, 3, 4, 5, 5)
    ]
    assert len(delivered) == 1


def test_a_record_that_names_a_span_stays_in_its_trace(traced):
    with traced.producer() as producer, traced.span("request"):
        producer.send(traced.topic, headers={"Traceparent": FOREIGN})
        producer.send_many(traced.topic, ["1"], headers=[{"traceparent": FOREIGN}])
        producer.send(traced.topic, headers={"traceparent": b"\xff"})
    one, _, invalid = sorted(traced.spans("send"), key=lambda span: span.start_time)
    assert one.parent.span_id == int("b" * 16, 16)
    assert [link.context for link in one.links] == [invalid.parent]
    assert [record.headers for record in traced.stored(3)] == [
        (traceparent(one),),
        (("traceparent", FOREIGN),),
        (traceparent(invalid),),
    ]


def test_failed_sends_fail_their_spans(traced):
    with traced.producer(linger_ms=60_000) as producer:
        with pytest.raises(InvalidRequestError, match="headers must be"):
            producer.send(traced.topic, headers=[1])
        with pytest.raises(RecordTooLargeError):
            producer.send(traced.topic, b"a" * 2_000_000)
        with pytest.raises(UnknownPartitionError):
            producer.send_many(traced.topic, ["a"], partition=7)
        producer.send(traced.topic)
        producer.send_many(traced.topic, ["a", "b"])
        producer.purge()
    assert errors(traced.spans()) == [
        "RecordTooLargeError",
        "UnknownPartitionError",
        "PurgedError",
        "PurgedError",
    ]


def test_only_the_rejected_record_of_a_split_batch_fails_and_remains_unchecked(traced):
    topic = f"{traced.topic}.small"
    with Admin(bootstrap_servers=traced.servers) as admin:
        admin.create_topics([NewTopic(topic, 1, configs={"max.message.bytes": "2000"})])
    with traced.producer(linger_ms=60_000) as producer:
        producer.send_many(topic, ["a"])
        producer.send(topic, "a")
        producer.send(topic, "a" * 3_000)
        with pytest.raises(RecordTooLargeError, match="1 record failed"):
            producer.flush()
    spans = sorted(traced.spans(), key=lambda span: span.start_time)
    assert errors(spans) == [None, None, "RecordTooLargeError"]


def test_internal_and_suppressed_sends_have_no_spans_or_headers(traced, tmp_path):
    with traced.span("request"):
        for spool in (None, tmp_path):
            handler = MillstreamHandler(traced.topic, bootstrap_servers=traced.servers, spool=spool)
            handler.handle(logging.makeLogRecord({"msg": "paid"}))
            handler.close()
        with traced.producer() as producer, suppress_instrumentation():
            producer.send(traced.topic)
    records = traced.stored(3)
    assert [record.headers for record in records] == [()] * 3
    assert int(json.loads(records[0].value)["span_id"], 16) == ids(traced.spans())[0]
    assert [span.name for span in traced.spans()] == ["request"]


def test_uninstrument_also_turns_off_a_method_that_the_program_holds(traced):
    with traced.producer() as producer:
        send = producer.send
        MillstreamInstrumentor().uninstrument()
        assert not hasattr(producer.send, "__wrapped__")
        send(traced.topic)
        MillstreamInstrumentor().instrument(tracer_provider=traced.provider)
        producer.send(traced.topic)
    [span] = traced.spans()
    assert [record.headers for record in traced.stored(2)] == [(), (traceparent(span),)]


# ---- consumers of topics


def test_each_record_of_a_loop_has_a_current_span(traced):
    sends, seen = traced.send("a", "b"), []
    with traced.consumer(group_id=traced.topic) as consumer:
        for record in consumer:
            seen.append(current_id())
            if record.offset == 1:
                break
        assert current_id() == 0
    spans = traced.spans("process")
    assert (ids(spans), parent_ids(spans)) == (seen, ids(sends))
    assert spans[0].kind == SpanKind.CONSUMER
    assert spans[0].attributes["messaging.consumer.group.name"] == traced.topic
    assert len(traced.spans()) == 4


async def test_an_async_loop_restores_the_context_when_it_is_left(traced):
    sends, seen = traced.send("a", "b"), []
    async with traced.consumer(AsyncConsumer) as consumer:
        with pytest.raises(KeyError):  # noqa: PT012
            async for record in consumer:
                seen.append(current_id())
                {0: "known"}[record.offset]
        assert current_id() == 0
    spans = traced.spans("process")
    assert (ids(spans), parent_ids(spans)) == (seen, ids(sends))


def test_interleaved_and_abandoned_loops_leak_no_context(traced):
    traced.send("a", "b", "c")
    with traced.consumer() as left, traced.consumer() as right, traced.span("outer"):
        outer = current_id()
        for record, _ in zip(left, right, strict=True):
            if record.offset == 1:
                break
        assert current_id() == outer
        records = iter(left)
        contextvars.copy_context().run(next, records)
        records.close()
        assert current_id() == outer
    assert len(traced.spans("process")) == 5


POLLS = {
    "poll": lambda consumer, timeout: consumer.poll(timeout),
    "consume": lambda consumer, timeout: consumer.consume(1, timeout),
    "getmany": lambda consumer, timeout: consumer.getmany(timeout_ms=timeout * 1000),
    "consume_batch": lambda consumer, timeout: consumer.consume_batch(timeout),
    "consume_batches": lambda consumer, timeout: consumer.consume_batches(timeout),
    "consume_arrow": lambda consumer, timeout: consumer.consume_arrow(timeout),
    "decoded_arrow": lambda consumer, timeout: consumer.consume_arrow(timeout, decode=True),
}


@pytest.mark.parametrize("name", POLLS)
async def test_a_poll_has_a_span_with_links_unless_it_is_empty(traced, name):
    poll, sends = POLLS[name], traced.send("a")
    with traced.consumer() as consumer:
        assert poll(consumer, LIMIT_S)
        assert not poll(consumer, 0)
    async with traced.consumer(AsyncConsumer) as consumer:
        assert await poll(consumer, LIMIT_S)
        assert not await poll(consumer, 0)
    assert current_id() == 0
    spans = traced.spans("poll")
    assert [span.name for span in spans] == [f"poll {traced.topic}"] * 2
    for span in spans:
        assert [link.context.span_id for link in span.links] == ids(sends)
        assert span.attributes["messaging.operation.type"] == "receive"
        assert span.attributes.get("messaging.batch.message_count") == (name != "poll" or None)


def test_a_failed_poll_has_a_failed_span(traced):
    traced.send("not JSON")
    with traced.consumer(value_deserializer=json.loads) as consumer, pytest.raises(ValueError):
        consumer.poll(LIMIT_S)
    assert errors(traced.spans("poll")) == ["JSONDecodeError"]


def test_processing_continues_the_trace_and_the_baggage_of_a_polled_record(traced):
    token = context.attach(baggage.set_baggage("tenant", "ada"))
    sends = traced.send("a")
    context.detach(token)
    with pytest.raises(KeyError, match="ada"), processing(traced.stored(1)[0]):
        raise KeyError(baggage.get_baggage("tenant"))
    spans = traced.spans("process")
    assert (parent_ids(spans), errors(spans)) == (ids(sends), ["KeyError"])


def test_reading_stored_spans_creates_no_further_ones(traced):
    with untraced(traced.producer()) as producer:
        producer.send_many(DEFAULT_TRACE_TOPIC, ["{}", "{}"])
    with traced.consumer(topic=DEFAULT_TRACE_TOPIC) as consumer:
        assert consumer.poll(LIMIT_S) is not None
        next(iter(consumer))
    assert traced.spans() == []


@pytest.mark.parametrize("deserializer", [None, bytes.decode, json.loads])
async def test_spans_in_a_topic_of_log_lines_create_no_further_ones(traced, deserializer):
    stored = await line_of(name="process logs.shop")
    with untraced(traced.producer()) as producer:
        producer.send_many(traced.topic, [stored, stored, stored, '{"duration_ms": 5}'])
    with traced.consumer(value_deserializer=deserializer) as consumer:
        assert consumer.poll(LIMIT_S) is not None
        assert consumer.consume(1, LIMIT_S)
        next(iter(consumer))
        assert traced.spans() == []
        next(iter(consumer))
    assert len(traced.spans("process")) == 1


# ---- transactions


async def copy_in_a_transaction(traced, is_async, handle):
    """Copy each record to the topic ``TOPIC.out``, and then pass it to ``handle``."""
    reading, out = {"group_id": traced.topic, "enable_auto_commit": False}, f"{traced.topic}.out"
    if is_async:
        async with (
            traced.consumer(AsyncConsumer, **reading) as consumer,
            traced.producer(AsyncProducer, transactional_id=traced.topic) as producer,
            producer.transaction(consumer) as records,
        ):
            for record in records:
                await producer.send(out, record.value)
                if handle(record):
                    break
    else:
        with (
            traced.consumer(**reading) as consumer,
            traced.producer(transactional_id=traced.topic) as producer,
            producer.transaction(consumer) as records,
        ):
            for record in records:
                producer.send(out, record.value)
                if handle(record):
                    break


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("breaks", [False, True])
async def test_the_output_of_a_transaction_continues_the_trace_of_its_input(
    traced, is_async, breaks
):
    sends, out = traced.send("a", "b"), f"{traced.topic}.out"
    await copy_in_a_transaction(traced, is_async, lambda record: breaks and record.offset == 1)
    spans = traced.spans("process")
    outputs = sorted(traced.spans(f"send {out}"), key=lambda span: span.start_time)
    assert (parent_ids(spans), errors(spans), current_id()) == (ids(sends), [None, None], 0)
    assert parent_ids(outputs) == ids(spans)
    [poll] = traced.spans("poll")
    assert [link.context.span_id for link in poll.links] == ids(sends)
    assert {record.headers[0] for record in traced.stored(2, out)} == set(map(traceparent, outputs))


@pytest.mark.parametrize("is_async", [False, True])
async def test_an_exception_that_aborts_a_transaction_fails_its_record(traced, is_async):
    traced.send("a", "b", "c")
    with pytest.raises(KeyError):
        await copy_in_a_transaction(traced, is_async, lambda record: {0: False}[record.offset])
    assert (errors(traced.spans("process")), current_id()) == ([None, "KeyError"], 0)


async def test_a_traced_transaction_aborts_if_records_were_not_taken(traced):
    traced.send("a", "b")
    with pytest.raises(millstream.InvalidTransactionStateError, match="not taken 1"):
        await copy_in_a_transaction(traced, False, lambda _: True)
    assert (errors(traced.spans("process")), current_id()) == ([None], 0)


@pytest.mark.parametrize("is_async", [False, True])
async def test_the_output_of_process_continues_the_trace_of_its_input(traced, is_async):
    sends, stop, out = traced.send("a"), threading.Event(), f"{traced.topic}.out"
    reading = {"group_id": traced.topic, "enable_auto_commit": False}
    options = {"max_attempts": 1, "stop": stop, "on_commit": lambda _: stop.set()}

    def handler(record):
        raise KeyError("address")

    def on_error(record, error):
        return producer.send(out, record.value, headers=record.headers)

    if is_async:
        async with (
            traced.consumer(AsyncConsumer, **reading) as consumer,
            traced.producer(AsyncProducer, transactional_id=traced.topic) as producer,
        ):
            await producer.process(consumer, handler, on_error=on_error, **options)
    else:
        with (
            traced.consumer(**reading) as consumer,
            traced.producer(transactional_id=traced.topic) as producer,
        ):
            producer.process(consumer, handler, on_error=on_error, **options)
    spans, outputs = traced.spans("process"), traced.spans(f"send {out}")
    assert (parent_ids(spans), errors(spans)) == (ids(sends) * 2, ["KeyError", None])
    assert parent_ids(outputs) == ids(spans[1:])
    assert traced.stored(1, out)[0].headers == (traceparent(outputs[0]),)


# ---- queues


@pytest.mark.parametrize(
    "way", ["caller", "threads", "tasks", "plain function", "returned coroutine"]
)
async def test_each_attempt_is_a_current_child_of_the_send(traced, way, caplog):
    sends, seen, logged = traced.send("a"), [], []
    caplog.handler.addFilter(lambda line: line.exc_info and logged.append(current_id()))

    def handle(job):
        if job.attempt == 2:
            job.accept()
            queue.stop()
        assert len(traced.spans("process")) == len(seen)
        seen.append(current_id())
        {2: "works"}[job.attempt]

    async def handle_async(job):
        await asyncio.sleep(0)
        handle(job)

    handlers = {"tasks": handle_async, "returned coroutine": lambda job: handle_async(job)}
    if way in ("caller", "threads"):
        with traced.queue() as queue:
            queue.process(handle, concurrency=1 if way == "caller" else 2)
    else:
        async with traced.queue(AsyncQueueConsumer) as queue:
            await queue.process(handlers.get(way, handle))
    caplog.handler.filters.clear()
    spans = traced.spans("process")
    assert (ids(spans), parent_ids(spans), current_id()) == (seen, ids(sends) * 2, 0)
    assert logged == seen[:1]
    assert errors(spans) == ["KeyError", None]
    assert [(span.attributes[ATTEMPT], span.attributes[OUTCOME]) for span in spans] == [
        (1, "released"),
        (2, "accepted"),
    ]
    [event] = spans[0].events
    assert "in handle\n" in event.attributes["exception.stacktrace"]


def test_a_wanted_retry_does_not_fail_its_span(traced):
    traced.send("a")

    def handle(job):
        if job.attempt == 1:
            raise millstream.RetryJob("rate limited", delay=0)
        queue.stop()

    with traced.queue() as queue:
        queue.process(handle)
    spans = traced.spans("process")
    assert (errors(spans), spans[0].attributes[OUTCOME]) == ([None, None], "released")
    assert spans[0].attributes["messaging.millstream.retry_reason"] == "rate limited"


def test_a_wanted_retry_fails_the_span_of_the_last_attempt(traced):
    traced.send("a")

    def handle(job):
        queue.stop()
        raise millstream.RetryJob("rate limited")

    with traced.queue(max_attempts=1) as queue:
        queue.process(handle)
    assert errors(traced.spans("process")) == ["RetryJob"]


def test_received_jobs_have_spans_until_their_outcomes(traced):
    sends, jobs, seen = traced.send(*"12345"), [], []
    with traced.queue(retry_delay="1h", retry_delay_max="1h") as queue:
        while len(jobs) < 5:
            for job in queue.receive(5):
                jobs.append(job)
                seen.append(current_id())
        assert (current_id(), traced.spans("process")) == (0, [])
        with processing(jobs[0]):
            assert current_id() == seen[0]
        jobs[0].accept()
        jobs[0].reject("Only the first outcome counts.")
        try:
            raise KeyError("address")
        except KeyError:
            jobs[1].release()
        jobs[2].reject("unknown customer")
        jobs[3].give_back()
    spans = traced.spans("process")
    assert (ids(spans), parent_ids(spans)) == (seen, ids(sends))
    assert errors(spans) == [None, "KeyError", "rejected", None, "released"]
    assert "the worker stopped" in spans[4].status.description


async def test_a_job_that_cannot_be_deserialized_has_a_failed_span(traced):
    traced.send("not JSON", "1")
    async with traced.queue(
        AsyncQueueConsumer, value_deserializer=json.loads, max_attempts=1
    ) as queue:
        [job] = await queue.receive()
        job.accept()
    assert errors(traced.spans("process")) == ["JSONDecodeError", None]


def test_the_span_of_a_stuck_handler_ends_when_its_job_is_released(traced):
    traced.send("a")

    def handle(job):
        queue.stop()
        traced.wait_for("process")

    with traced.queue(max_processing_time=0.1, max_attempts=1) as queue:
        queue.process(handle)
    [span] = traced.spans("process")
    assert "max_processing_time" in span.status.description


def test_the_wait_begins_at_the_timestamp_or_the_due_time(traced):
    long_ago_ms = int(time.time() * 1000) - 3_600_000
    traced.send("0", timestamp_ms=long_ago_ms, headers={"millstream-not-before": "soon"})
    sends = traced.send("1", timestamp_ms=long_ago_ms, delay="10ms")
    with traced.queue() as queue:
        for _ in range(2):
            queue.receive()[0].accept()
    spans = traced.spans("process")
    assert parent_ids(spans) == ids(sends)
    old, delayed = (span.attributes["messaging.millstream.wait_ms"] for span in spans)
    assert old >= 3_600_000 > delayed >= 0


def test_a_dead_letter_that_is_sent_again_stays_in_its_trace(traced):
    sends = traced.send("a")

    def handle(job):
        queue.stop()
        raise RejectJob("unknown customer")

    with traced.queue() as queue:
        queue.process(handle)
    assert traceparent(sends[0]) in traced.stored(1, f"{traced.topic}.failed")[0].headers
    assert main(["queue", "retry", traced.topic, "--yes", "-b", traced.servers]) == 0
    with traced.queue() as queue:
        queue.receive(1, LIMIT_S)[0].accept()
    spans = traced.spans()[1:]
    assert (parent_ids(spans), errors(spans)) == (ids(sends) * 2, ["RejectJob", None])
