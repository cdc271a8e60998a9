"""``QueueConsumer`` against a scripted coordinator."""

import functools
import gc
import json
import os
import signal
import socket
import threading
from datetime import timedelta

import pytest

from millstream import (
    ClientClosedError,
    InvalidConfigError,
    InvalidRequestError,
    NotCoordinatorError,
    PermissionDeniedError,
    QueueConsumer,
    RejectJob,
    RetryJob,
    TimedOutError,
    UnavailableError,
    UnknownGroupError,
)
from millstream.v1 import queue_service_pb2 as pb
from tests.fakes.scripted_queue import (
    ACCEPT,
    GIVE_BACK,
    REJECT,
    RELEASE,
    RENEW,
    TOPIC,
    ScriptedQueue,
)
from tests.waiting import LIMIT_S, wait_until


@pytest.fixture
def server() -> ScriptedQueue:
    return ScriptedQueue()


def process(queue: QueueConsumer, handler, count: int = 1, **options) -> None:
    """Process jobs until ``count`` have started."""
    started = []

    def counting(job):
        started.append(job)
        if len(started) >= count:
            queue.stop()
        return handler(job)

    with queue:
        queue.process(counting, **options)


def raising(error: BaseException):
    def handler(job):
        raise error

    return handler


# --- handlers


def test_one_slot_runs_in_the_calling_thread_and_accepts_in_batches(server):
    server.add(*range(3_000))
    threads = set()
    process(server.blocking(), lambda _: threads.add(threading.current_thread()), 3_000)
    assert threads == {threading.current_thread()}
    assert server.offsets(ACCEPT) == list(range(3_000))
    assert server.has_left
    lock_ids = [request.lock_id for request in server.requests["Receive"]]
    assert len(set(lock_ids)) == len(lock_ids)
    assert server.requests["Receive"][0].max_records == 1
    assert max(len(one.offsets) for one in server.outcomes(ACCEPT)) > 1


def test_all_slots_run_at_once(server):
    server.add(*range(8))
    together = threading.Barrier(8, timeout=LIMIT_S)
    process(server.blocking(), lambda _: together.wait(), 8, concurrency=8)
    assert server.offsets(ACCEPT) == list(range(8))


@pytest.mark.parametrize(
    ("error", "kind", "text", "delays_ms"),
    [
        (KeyError("address"), RELEASE, "KeyError: 'address'", range(3_200, 4_001)),
        (ValueError("\udcff" + "x" * 5_000), RELEASE, "ValueError: \\udcffxx", range(4_001)),
        (RetryJob("busy", delay=timedelta(minutes=1)), RELEASE, "busy", [60_000]),
        (RetryJob(), RELEASE, "RetryJob", range(3_200, 4_001)),
        (RejectJob("no such user"), REJECT, "no such user", [0]),
    ],
    ids=["exception", "long text", "retry later", "retry", "reject"],
)
def test_an_exception_decides_the_outcome(server, caplog, error, kind, text, delays_ms):
    # A worker of pytest-xdist cannot report a log that contains a lone surrogate.
    caplog.set_level("CRITICAL", "millstream.queue")
    server.add(0, attempt=2)
    process(server.blocking(), raising(error))
    (sent,) = server.applied
    assert sent.type == kind
    assert sent.error.startswith(text)
    assert len(sent.error) < 1_100
    assert sent.delay_ms in delays_ms


def test_a_deserializer_that_fails_fails_only_its_job(server, caplog):
    server.add(0, value=b"not JSON")
    server.add(1, value=b"[1]")
    server.add(2, value=None)
    values = []
    process(server.blocking(value_deserializer=json.loads), lambda job: values.append(job.value), 2)
    assert values == [[1], None]
    assert server.outcomes(RELEASE)[0].error.startswith("JSONDecodeError")
    assert "offset 0 of jobs-0 failed in attempt 1 of 5" in caplog.text


async def coroutine_handler(job):
    raise AssertionError


def generator_handler(job):
    yield job


@pytest.mark.parametrize(
    ("handler", "message"),
    [
        (coroutine_handler, "use AsyncQueueConsumer"),
        (functools.partial(coroutine_handler), "use AsyncQueueConsumer"),
        (lambda job: coroutine_handler(job), "use AsyncQueueConsumer"),
        (generator_handler, "generator"),
        (lambda job: generator_handler(job), "generator"),
        (lambda: None, "one argument"),
        (None, "must be a function"),
    ],
)
def test_a_handler_that_would_not_run_uses_up_no_job(server, handler, message):
    server.add(0)
    with server.blocking() as queue, pytest.raises(InvalidRequestError, match=message):
        queue.process(handler)
    assert {one.type for one in server.applied} <= {GIVE_BACK}


@pytest.mark.parametrize("concurrency", [1, 2])
def test_system_exit_releases_the_job_and_is_raised(server, concurrency):
    server.add(0)
    with server.blocking() as queue, pytest.raises(SystemExit):
        queue.process(raising(SystemExit(3)), concurrency=concurrency)
    assert server.offsets(RELEASE) == [0]
    assert server.has_left


def test_the_lock_of_a_running_handler_is_renewed():
    server = ScriptedQueue(lock_duration_ms=600)
    server.add(0)
    with server.blocking() as queue:

        def handler(job):
            wait_until(lambda: len(server.offsets(RENEW)) >= 2)
            queue.stop()

        queue.process(handler)
    assert server.offsets(ACCEPT) == [0]
    assert len(server.requests["Receive"]) == 1


# --- stopping


def test_a_job_that_outlasts_the_shutdown_timeout_is_released(server):
    server.add(0)
    may_end, jobs = threading.Event(), []

    def handler(job):
        jobs.append(job)
        may_end.wait(LIMIT_S)

    process(server.blocking(), handler, concurrency=2, shutdown_timeout=0.01)
    assert server.offsets(RELEASE) == [0]
    assert jobs[0].lock_lost
    may_end.set()


def test_a_stop_before_process_applies_once(server):
    server.add(0)
    queue = server.blocking()
    queue.stop()
    queue.process(raising(AssertionError()))
    process(queue, lambda _: None)
    assert server.offsets(ACCEPT) == [0]


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_signal_lets_the_running_job_finish(server, number):
    server.add(0, 1)
    before = signal.getsignal(number)
    with server.blocking() as queue:
        queue.process(lambda _: signal.raise_signal(number))
    assert server.offsets(ACCEPT) == [0]
    assert server.has_left
    assert signal.getsignal(number) is before


@pytest.mark.parametrize(("signals", "timeout"), [(2, "1h"), (1, 0.01)], ids=["second", "timeout"])
def test_a_handler_in_the_main_thread_is_interrupted_after_a_signal(
    server, monkeypatch, signals, timeout
):
    monkeypatch.setattr(
        "millstream._handlers.signals._SAME_SIGNAL_MS", 0 if signals == 2 else 1 << 40
    )
    server.add(0)

    def handler(job):
        for _ in range(signals):
            signal.raise_signal(signal.SIGTERM)
        wait_until(lambda: False)

    with server.blocking() as queue:
        queue.process(handler, shutdown_timeout=timeout)
    assert [(one.type, one.delay_ms) for one in server.applied] == [(RELEASE, 0)]


def test_the_programs_own_signal_handler_stays(server):
    server.add(0)
    seen = []
    before = signal.signal(signal.SIGTERM, lambda *_: seen.append("signal"))
    try:
        process(server.blocking(), lambda _: signal.raise_signal(signal.SIGTERM))
    finally:
        signal.signal(signal.SIGTERM, before)
    assert seen == ["signal"]


def test_an_interrupted_receive_gives_back_the_jobs_that_it_has_taken(server):
    server.add(0)
    server.add(1, value=b"interrupt")

    def deserialize(value):
        if value == b"interrupt":
            raise KeyboardInterrupt
        return value

    with server.blocking(value_deserializer=deserialize) as queue:
        with pytest.raises(KeyboardInterrupt):
            queue.receive(2)
        queue.flush(LIMIT_S)
        assert server.offsets(GIVE_BACK) == [0, 1]


def test_a_consumer_that_is_garbage_collected_reports_its_outcomes(server):
    server.add(0)
    queue = server.blocking()
    queue.receive()[0].accept()
    del queue
    gc.collect()
    wait_until(lambda: server.has_left)
    assert server.offsets(ACCEPT) == [0]


@pytest.mark.parametrize("end", ["stop", "close"])
def test_another_thread_can_end_a_receive(server, end):
    with server.blocking() as queue:

        def end_later():
            wait_until(lambda: server.requests["Receive"])
            getattr(queue, end)()

        thread = threading.Thread(target=end_later)
        thread.start()
        if end == "stop":
            assert queue.receive() == []
            wait_until(lambda: server.requests["Acknowledge"], "the call to be abandoned")
        else:
            with pytest.raises(ClientClosedError):
                queue.receive()
        thread.join()
    assert server.requests["Acknowledge"][0].abandoned_lock_ids == [1]
    assert server.has_left


# --- failures


def test_calls_are_retried_and_failed_receives_are_abandoned(server):
    server.add(0)
    server.faults["Receive"] += [UnavailableError(), TimedOutError()]
    with server.blocking() as queue:
        (job,) = queue.receive()
        server.faults["Acknowledge"] += [NotCoordinatorError(), TimedOutError()]
        job.accept()
        queue.flush()
        assert server.offsets(ACCEPT) == [0]
    abandoned = [list(request.abandoned_lock_ids) for request in server.requests["Acknowledge"]]
    assert abandoned[:3] == [[1], [2], []]
    assert server.applied[0].lock_id == 3


def test_flush_times_out_while_outcomes_are_unconfirmed(server):
    server.add(0)
    with server.blocking() as queue:
        (job,) = queue.receive()
        server.faults["Acknowledge"] += [UnavailableError() for _ in range(1_000)]
        job.accept()
        with pytest.raises(TimedOutError):
            queue.flush(0.02)
        server.faults["Acknowledge"].clear()
    assert server.offsets(ACCEPT) == [0]


@pytest.mark.parametrize("method", ["DescribeQueue", "ConfigureQueue", "Receive"])
def test_a_denial_is_raised(server, method):
    server.faults[method].append(PermissionDeniedError("no"))
    with pytest.raises(PermissionDeniedError):
        process(server.blocking(max_attempts=3), print)


def test_a_denied_acknowledgement_is_raised(server):
    server.add(0)
    with server.blocking() as queue:
        (job,) = queue.receive()
        server.faults["Acknowledge"].append(PermissionDeniedError("no"))
        job.accept()
        with pytest.raises(PermissionDeniedError):
            queue.flush()
        queue.close(0)


def test_a_missing_topic_does_not_hold_up_the_others(server, caplog):
    server.missing_topics.add("later")
    server.add(0)
    with server.blocking(["later", TOPIC], dead_letters="failed") as queue:
        assert len(queue.receive()) == 1
        assert "no topic is named 'later'" in caplog.text
        server.missing_topics.clear()
        wait_until(
            lambda: queue.receive(timeout=0) or "later" in server.requests["Receive"][-1].topics
        )
    assert server.queue.dead_letter_topics["later"] == "failed"


def test_a_problem_is_logged_once(server, caplog):
    server.problems = ["jobs-0: the partition has no leader"]
    server.add(0, 1)
    with server.blocking() as queue:
        queue.receive()[0].accept()
        queue.receive()[0].accept()
    assert caplog.text.count("jobs-0: the partition has no leader") == 1


def test_a_queue_that_forbids_renewals_still_gets_the_outcomes(caplog):
    server = ScriptedQueue(lock_duration_ms=600)
    server.add(0)
    server.faults["Acknowledge"].append(InvalidRequestError("locks cannot be renewed"))
    with server.blocking() as queue:
        (job,) = queue.receive()
        wait_until(lambda: "long jobs may run twice" in caplog.text)
        job.accept()
    assert server.offsets(ACCEPT) == [0]


def test_a_deleted_queue_loses_its_locks_and_is_configured_again(server):
    server.add(0)
    with server.blocking(dead_letters="jobs.failed") as queue:
        (job,) = queue.receive()
        server.queue = None
        server.faults["Acknowledge"].append(UnknownGroupError())
        job.accept()
        queue.flush()
        assert job.lock_lost
        server.add(1)
        queue.receive()[0].accept()
    assert server.queue.dead_letter_topics == {TOPIC: "jobs.failed"}


# --- arguments


@pytest.mark.parametrize(
    ("before", "arguments", "after"),
    [
        ("chosen", {}, "chosen"),
        ("", {}, ""),
        ("chosen", {"dead_letters": "mine"}, "mine"),
        ("chosen", {"dead_letters": None}, ""),
        (None, {"dead_letters": None}, ""),
    ],
)
def test_only_an_explicit_argument_replaces_the_dead_letter_topic(server, before, arguments, after):
    server.queue = pb.Queue(dead_letter_topics={} if before is None else {TOPIC: before})
    with server.blocking(**arguments):
        assert server.queue.dead_letter_topics == {TOPIC: after}
    assert len(server.requests["ConfigureQueue"]) == (before != after)


@pytest.mark.parametrize(("version", "chosen"), [("0.8.0", {}), ("0.7.0", {TOPIC: "jobs.failed"})])
def test_only_an_older_server_is_asked_for_the_default_dead_letter_topic(server, version, chosen):
    server.node.version = version
    server.queue = pb.Queue()
    with server.blocking():
        assert server.queue.dead_letter_topics == chosen


def test_settings_are_sent_only_if_they_differ(server):
    for _ in range(2):
        with server.blocking(max_attempts=3, lock_duration="1m"):
            pass
    (request,) = server.requests["ConfigureQueue"]
    assert request.settings == {
        "share.delivery.count.limit": "3",
        "share.record.lock.duration.ms": "60000",
    }


@pytest.mark.parametrize(
    "arguments",
    [
        {"topics": []},
        {"topics": b"jobs"},
        {"group": ""},
        {"dead_letters": TOPIC},
        {"dead_letters": False},
        {"max_attempts": 0},
        {"priorities": [TOPIC]},
        {"priorities": {"other": 1}},
        {"priorities": {TOPIC: "high"}},
        {"priorities": {TOPIC: 1 << 31}},
        {"lock_duration": "soon"},
        {"retry_delay": -1},
        {"retry_delay_max": float("nan")},
        {"max_processing_time": 0},
    ],
    ids=str,
)
def test_a_bad_argument_is_named(server, arguments):
    with pytest.raises(InvalidRequestError, match=next(iter(arguments))):
        server.blocking(**arguments)


def test_the_priorities_are_sent_with_each_request_for_jobs(server):
    server.add(0)
    with server.blocking([TOPIC, "reports"], priorities={"reports": 3}) as queue:
        queue.receive()
    assert server.requests["Receive"][0].topic_priorities == {"reports": 3}


def test_two_signals_within_a_moment_let_the_running_job_finish(server, monkeypatch):
    monkeypatch.setattr("millstream._handlers.signals._SAME_SIGNAL_MS", 1 << 40)
    server.add(0)

    def handler(job):
        signal.raise_signal(signal.SIGTERM)
        signal.raise_signal(signal.SIGTERM)

    with server.blocking() as queue:
        queue.process(handler)
    assert server.offsets(ACCEPT) == [0]


@pytest.mark.parametrize("concurrency", [1, 2])
def test_a_shutdown_does_not_use_up_the_last_attempt(server, concurrency):
    server.add(0, attempt=5)

    def handler(job):
        queue.stop()
        wait_until(lambda: server.has_left)

    with server.blocking() as queue:
        queue.process(handler, concurrency=concurrency, shutdown_timeout=0)
    assert [one.type for one in server.applied] == [GIVE_BACK]


@pytest.mark.parametrize(
    ("arguments", "advice"),
    [
        ({"group": "g", "max_attemps": 3}, "did you mean max_attempts"),
        ({"group": "g", "bootstrap_server": "x:1"}, "did you mean bootstrap.servers"),
        ({"group": "g", "retries": 3}, "set max_attempts"),
        ({"group_id": "g"}, "write group= instead"),
        ({}, "group must be the name of the queue"),
        ({"group": "g", "lock_duration": 30_000}, "lock_duration .* not 30000 seconds"),
        ({"group": "g", "max_attempts": 1_001}, "max_attempts must be at most 1000"),
    ],
)
def test_a_mistaken_keyword_is_explained_with_the_queues_own_arguments(arguments, advice):
    with pytest.raises((InvalidConfigError, InvalidRequestError), match=advice):
        QueueConsumer(TOPIC, **arguments)


@pytest.mark.parametrize("given", [{}, {"client_id": "mailer"}])
def test_the_default_client_id_names_the_host_and_the_process(server, given):
    server.add(0)
    process(server.blocking(**given), lambda _: None)
    expected = given.get("client_id", f"{socket.gethostname()}-{os.getpid()}")
    assert server.requests["Receive"][0].client_id == expected


def test_a_worker_starts_although_it_may_not_recreate_the_dead_letter_topic(server, caplog):
    server.queue = pb.Queue(dead_letter_topics={TOPIC: "deleted"})
    server.missing_topics.add("deleted")
    server.faults["ConfigureQueue"].append(PermissionDeniedError("no CREATE"))
    with server.blocking():
        assert "cannot recreate the dead-letter topic 'deleted': no CREATE" in caplog.text


def test_a_second_thread_that_closes_waits_until_the_outcomes_are_reported(server):
    server.add(0)
    with server.blocking() as queue:
        (job,) = queue.receive(1, LIMIT_S)
        server.faults["Acknowledge"].extend([UnavailableError("down")] * 2)
        job.accept()
        first = threading.Thread(target=queue.close)
        first.start()
        wait_until(lambda: queue._session.is_closed)
    accepted = server.offsets(ACCEPT)
    first.join()
    assert accepted == [0]
